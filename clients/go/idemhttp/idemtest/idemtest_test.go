package idemtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	h "idemd.example/idemd/internal/harness"
)

type report struct{ strings.Builder }

func (*report) Helper()                             {}
func (r *report) Errorf(format string, args ...any) { fmt.Fprintf(r, format, args...) }

var isRevoked bool

func authorize(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isRevoked {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// enveloping wraps the body in an object with one more member.
func enveloping(name string, value func(http.ResponseWriter) any, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		inner := httptest.NewRecorder()
		next.ServeHTTP(inner, r)
		maps.Copy(w.Header(), inner.Header())
		fmt.Fprintf(w, `{"data":%s,"meta":[{%q:"%v"}]}`, inner.Body, name, value(w))
	})
}

func TestFaultsAreNamed(t *testing.T) {
	store := &idemd.MemoryStore{}
	userOf := func(r *http.Request) string { return r.Header.Get("User") }
	once := h.Must(idemhttp.New(store, "shop", userOf, "acme", idemhttp.Config{Logger: slog.New(slog.DiscardHandler)}))
	elsewhere := h.Must(idemhttp.New(&idemd.MemoryStore{}, "shop", userOf, "acme", idemhttp.Config{}))
	defer elsewhere.Close()
	defer once.Close()
	charges, requests := 0, 0
	pay := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		charges++
		w.Header().Set("Order", "17")
		fmt.Fprint(w, `"receipt"`)
	})
	count := func(http.ResponseWriter) any { requests++; return requests }
	for _, c := range []struct {
		app         http.Handler
		user, fault string
	}{
		{authorize(once.Wrap(pay)), "ada", ""},
		{authorize(enveloping("request_id", count, once.Wrap(pay))), "ada", ""},
		{authorize(pay), "ada", "not protected"},
		{authorize(enveloping("order", func(w http.ResponseWriter) any { return w.Header().Get("Order") }, once.Wrap(pay))), "ada", "depends on the handler"},
		{authorize(enveloping("order", func(w http.ResponseWriter) any { return w.Header()["Order"][0] }, once.Wrap(pay))), "ada", "depends on the handler"},
		{once.Wrap(authorize(pay)), "ada", "authorization is probably inside"},
		{authorize(elsewhere.Wrap(pay)), "ada", "uses another store"},
		{once.Wrap(pay), "", "the middleware refused"},
		{http.NotFoundHandler(), "ada", "0 effects"},
		{once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			idemhttp.SetEffect(r.Context(), idemhttp.EffectUnknown)
			pay(w, r)
		})), "ada", "was not stored"},
	} {
		var got report
		isRevoked = false
		request := httptest.NewRequest("POST", "/payments", strings.NewReader("cents=1250"))
		request.Header.Set("User", c.user)
		AssertIdempotent(&got, c.app, store, request, func() int { return charges }, Options{
			Ignore: []string{"request_id"},
			Revoke: func() { isRevoked = true },
		})
		h.Contains(t, got.String(), c.fault)
		h.Equal(t, got.Len() == 0, c.fault == "")
	}
}

// shop has a provider that deduplicates by its key, and a table of orders.
type shop struct {
	charges  map[string]string // by the provider's key
	rows     map[string]string // The value is the charge, or empty for an unpaid order.
	sequence int
	executor *idemd.Executor
}

func (s *shop) charge(key string) string {
	if key == "" {
		key = rand.Text()
	}
	if s.charges[key] == "" {
		s.charges[key] = fmt.Sprint("ch_", len(s.charges)+1)
	}
	return s.charges[key]
}

func (s *shop) serialID() string {
	s.sequence++
	return fmt.Sprint(s.sequence)
}

// A placer gets the derived id, and returns the status and the body.
type placer func(s *shop, id string) (int, string)

func withoutKey(s *shop, id string) (int, string) {
	s.rows[id] = s.charge("")
	return http.StatusCreated, id
}

func withSerialKey(s *shop, id string) (int, string) {
	s.rows[id] = s.charge(s.serialID())
	return http.StatusCreated, id
}

func withSerialRow(s *shop, id string) (int, string) {
	row := s.serialID()
	s.rows[row] = s.charge(id)
	return http.StatusCreated, row
}

func withDerivedKeyAndRow(s *shop, id string) (int, string) {
	s.rows[id] = s.charge(id)
	return http.StatusCreated, fmt.Sprintf(`{"charge":%q,"request_id":%s}`, s.rows[id], s.serialID())
}

func withUnpaidRowFirst(s *shop, id string) (int, string) {
	if charge := s.rows[id]; charge != "" {
		return http.StatusOK, charge
	}
	s.rows[id] = ""
	s.rows[id] = s.charge(id)
	return http.StatusCreated, s.rows[id]
}

// withExecutor charges again if the executor's record is removed too.
func withExecutor(s *shop, id string) (int, string) {
	charge := func(context.Context) (string, error) { return s.charge(""), nil }
	return http.StatusCreated, h.Must(idemd.Run(context.Background(), s.executor, id, idemd.NoFingerprint, charge))
}

func TestRepeatableHandlerRunsAgain(t *testing.T) {
	const anotherEffect = `had another effect. Give the provider the derived id as its idempotency key, and write rows under that id. See "Make the work safe to repeat"`
	repeatable := idemhttp.Config{Repeatable: true}
	encrypted := idemhttp.Config{Repeatable: true, KeyRing: h.Must(idemd.ReadKeyFile(h.KeyFile(t)))}
	for name, c := range map[string]struct {
		config idemhttp.Config
		place  placer
		runs   int
		fault  string
	}{
		"no key":              {repeatable, withoutKey, 2, anotherEffect},
		"serial key":          {repeatable, withSerialKey, 2, anotherEffect},
		"serial row":          {repeatable, withSerialRow, 2, "responded with 201 `2` instead of 201 `1`. Keep the row under the derived id"},
		"derived key and row": {repeatable, withDerivedKeyAndRow, 2, ""},
		"unpaid row first":    {repeatable, withUnpaidRowFirst, 2, ""},
		"inner executor":      {repeatable, withExecutor, 2, ""},
		"encrypted":           {encrypted, withoutKey, 2, anotherEffect},
		"not repeatable":      {idemhttp.Config{}, withoutKey, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			store, runs := &idemd.MemoryStore{}, 0
			s := &shop{charges: map[string]string{}, rows: map[string]string{}, executor: h.Must(idemd.New(store, "charge:", idemd.Repeatable()))}
			defer s.executor.Close()
			once := h.Must(idemhttp.New(store, "shop", func(*http.Request) string { return "ada" }, "acme", c.config))
			defer once.Close()
			app := authorize(once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				runs++
				status, body := c.place(s, h.Must(idemhttp.Derive(r.Context(), "order")))
				w.WriteHeader(status)
				fmt.Fprint(w, body)
			})))

			var got report
			isRevoked = false
			AssertIdempotent(&got, app, store, httptest.NewRequest("POST", "/orders", nil), func() int { return len(s.charges) }, Options{
				Ignore: []string{"request_id"},
				Revoke: func() { isRevoked = true },
			})
			h.Contains(t, got.String(), c.fault)
			h.Equal(t, got.Len() == 0, c.fault == "")
			h.Equal(t, runs, c.runs)
		})
	}
}

func TestSecondRunWithoutABody(t *testing.T) {
	for fault, respond := range map[string]func(w http.ResponseWriter, run int){
		"at /orders/2 instead of": func(w http.ResponseWriter, run int) {
			w.Header().Set("Location", fmt.Sprint("/orders/", run))
			w.WriteHeader(http.StatusCreated)
		},
		"responded with 500": func(w http.ResponseWriter, run int) {
			w.WriteHeader(map[int]int{1: http.StatusCreated, 2: http.StatusInternalServerError}[run])
		},
	} {
		store, runs := &idemd.MemoryStore{}, 0
		config := idemhttp.Config{Repeatable: true, Logger: slog.New(slog.DiscardHandler)}
		once := h.Must(idemhttp.New(store, "shop", func(*http.Request) string { return "ada" }, "acme", config))
		defer once.Close()
		app := once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			runs++
			respond(w, runs)
		}))
		var got report
		AssertIdempotent(&got, app, store, httptest.NewRequest("POST", "/orders", nil), func() int { return min(runs, 1) }, Options{})
		h.Contains(t, got.String(), fault)
	}
}
