package idemd

import (
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"math"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	h "idemd.example/idemd/internal/harness"
)

type (
	private   struct{ card string }
	order     struct{ ID int }
	charge    struct{ ID int }
	ambiguous struct {
		order
		charge
	}
	stamped struct {
		time.Time
		Cents int
	}
)

func TestLossyValuesAreRejected(t *testing.T) {
	e := newExecutor(t, &MemoryStore{})
	for _, err := range []error{
		try(e, "k", returning(private{})),
		try(e, "k", returning(map[string][]*private{})),
		try(e, "k", returning(struct{ Err error }{})),
		try(e, "k", returning(func() {})),
		try(e, "k", returning(stamped{})),
		try(e, "k", returning(ambiguous{})),
		try(e, "k", returning(struct {
			ID    int
			Order order `json:",embed"`
		}{})),
		try(e, "k", returning(struct {
			ID   int
			Rest map[string]int `json:",embed"`
		}{})),
	} {
		is(t, err, ErrInvalid)
	}
	h.Equal(t, state(e, "k"), "missing")
	for i, value := range []any{[]any{private{"4242"}}, errProvider, []string{"\xff"}, map[string]big.Int{"a": {}}, math.Inf(1), stamped{}, ambiguous{order{1}, charge{2}},
		map[any]int{1: 1, "1": 2}} {
		err := try(e, fmt.Sprint(i), returning(value), WithAbortOnError())
		is(t, err, ErrUnstorable)
		h.Equal(t, state(e, fmt.Sprint(i)), "pending")
		_, err = Digest(value)
		is(t, err, ErrInvalid)
	}
}

func TestFirstValueEqualsTheReplay(t *testing.T) {
	type base struct{ At time.Time }
	type receipt struct {
		base
		ID    any
		Sum   big.Int
		Next  *receipt
		cache int `json:"-"`
	}
	e := newExecutor(t, &MemoryStore{})
	work := returning(receipt{base{time.Now()}, int64(math.MaxInt64), *big.NewInt(5), nil, 1})
	first := h.Must(Run(background, e, "k", NoFingerprint, work))
	h.Equal(t, first, h.Must(Run(background, e, "k", NoFingerprint, work)))
	h.Equal(t, []any{first.ID, first.Sum.Int64()}, []any{json.Number("9223372036854775807"), int64(5)})

	type flat struct {
		ID   string
		Note string `json:"-"`
	}
	h.Equal(t, h.Must(Run(background, e, "flat", NoFingerprint, returning(flat{"1", "lost"}))), flat{ID: "1"})
	h.Equal(t, h.Must(Run(background, e, "masked", NoFingerprint, returning(masked("4242")))), "***")
}

func TestDigestSortsFieldsAndKeepsText(t *testing.T) {
	value := map[string]any{"B": uint64(math.MaxUint64), "A": `<&>\u2028`}
	h.Equal(t, h.Must(Digest(value)), sha256Hex(`{"A":"<&>\\u2028","B":18446744073709551615}`))
}

type masked string

func (masked) MarshalText() ([]byte, error) { return []byte("***"), nil }

type (
	appended string
	streamed string
)

func (appended) AppendText(b []byte) ([]byte, error) { return append(b, "***"...), nil }

func (streamed) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.String("***")) }

// Two cards would get one fingerprint.
func TestDigestRejectsTypesThatCanHideData(t *testing.T) {
	for _, value := range []any{[]any{masked("4242")}, map[masked]int{"4242": 1}, &order{1}, []appended{"4242"}, []streamed{"4242"}} {
		_, err := Digest(value)
		is(t, err, ErrInvalid)
	}
}

func TestDigestAcceptsDecodedNumbers(t *testing.T) {
	h.Equal(t, h.Must(Digest([]any{json.Number("42")})), h.Must(Digest([]int{42})))
}

func TestFormattedOutputHasNoSecret(t *testing.T) {
	ring := h.Must(ReadKeyFile(h.KeyFile(t)))
	store := h.Must(Open("redis://app:card-4242@localhost"))
	e := newExecutor(t, &MemoryStore{}, WithKeyRing(ring))
	outcome := h.Must(Execute(background, e, "k", NoFingerprint, returning("card-4242")))
	undecodable := try(e, "k", returning(time.Time{}))
	is(t, undecodable, ErrUndecodable)
	text := fmt.Sprintf("%+v", outcome)
	for _, value := range []any{ring, store, e, e.confirmer.store, undecodable, try(e, "other", returning[any](private{"card-4242"}))} {
		text += fmt.Sprintf("%+v %#[1]v %[1]s", value)
	}
	for _, secret := range []string{"card-4242", "32 33 34", "202122232425"} {
		h.Equal(t, strings.Contains(text, secret), false)
	}
}

// customerRing has a key for each customer. The map has the errors of the ring.
type customerRing map[string]error

func (customerRing) FingerprintSecret() []byte { return make([]byte, 32) }

func (r customerRing) Lookup(_ context.Context, id string) ([]byte, error) {
	return fmt.Appendf(nil, "%32s", id), r[id]
}

func (r customerRing) Current(ctx context.Context, fullKey string) (string, []byte, error) {
	id := strings.Split(fullKey, ":")[1]
	secret, err := r.Lookup(ctx, id)
	return id, secret, err
}

func TestKeyPerCustomer(t *testing.T) {
	ring, store := customerRing{}, &MemoryStore{}
	e := newExecutor(t, store, WithKeyRing(ring))
	for _, name := range []string{"ada", "bob", "eve"} {
		is(t, try(e, name+":1", returning(7)), nil)
		id, _ := parseHeader([]byte(store.records["payments:"+name+":1"].result))
		h.Equal(t, id, name)
	}
	ring["ada"], ring["bob"] = fmt.Errorf("erased: %w", ErrKeyDestroyed), errProvider
	is(t, try(e, "ada:1", mustNotRun), ErrKeyDestroyed)
	is(t, try(e, "bob:2", mustNotRun), ErrKeyUnavailable, errProvider)
	is(t, try(e, strings.Repeat("x", 33)+":1", mustNotRun), ErrKeyUnavailable)
	is(t, try(e, "eve:1", mustNotRun), nil)
	h.Equal(t, state(e, "bob:2"), "missing")
}

func TestDeriveOfARequestEqualsTheVectors(t *testing.T) {
	for _, c := range h.Vector[[]struct{ Key, Fingerprint, Name, Derived string }]("http_derived") {
		h.Equal(t, h.Must(Attempt{Key: c.Key, requestFingerprint: &c.Fingerprint}.Derive(c.Name)), c.Derived)
	}
}

func TestRetryableKinds(t *testing.T) {
	var final []Kind
	for _, kind := range slices.Sorted(maps.Keys(messages)) {
		if !fail(kind, nil).Retryable() {
			final = append(final, kind)
		}
	}
	h.Equal(t, final, []Kind{"conflict", "invalid", "key_destroyed", "superseded", "undecodable", "unstorable"})
}
