package idemd

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	h "idemd.example/idemd/internal/harness"
)

// abandon leaves an abandoned operation with the name "mail" for each key.
func abandon(t *testing.T, e *Executor, store *MemoryStore, keys string, options ...CallOption) {
	t.Helper()
	for key := range strings.FieldsSeq(keys) {
		is(t, try(e, key, failing(errProvider), append(options, WithName("mail"))...), ErrWork)
	}
	store.Advance(time.Hour)
}

func finding[T any](value T) Resolver[T] {
	return func(context.Context, Attempt) (T, Resolution, error) { return value, Completed, nil }
}

// summary describes a sweep as "a:completed b:failed:invalid error:store".
func summary[T any](sweep iter.Seq2[Report[T], error]) string {
	var words []string
	for report, err := range sweep {
		word := report.Key + ":" + string(report.Outcome)
		if err != nil {
			word = "error:" + string(err.(*Error).Kind)
		} else if report.Err != nil {
			word += ":" + string(report.Err.(*Error).Kind)
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func TestSweepIsLazyAndStopsWithItsLoop(t *testing.T) {
	var actions []string
	store := recording(&actions)
	e := newExecutor(t, store)
	abandon(t, e, &store.MemoryStore, "a b c", WithNote("order 17"))
	actions = nil
	sweep := Sweep(background, e, "mail", finding(7))
	h.Equal(t, len(actions), 0)
	for report := range sweep {
		h.Equal(t, report, Report[int]{Key: "a", Note: "order 17", Outcome: SweepCompleted, Value: 7})
		break
	}
	h.Equal(t, actions, []string{"IDEMSCAN", "INSPECT", "COMPLETE"})
	h.Equal(t, summary(sweep), "b:completed c:completed")
}

func TestSweepEndsWithItsContextOrItsExecutor(t *testing.T) {
	for _, closes := range []bool{false, true} {
		store := &MemoryStore{}
		e := newExecutor(t, store)
		abandon(t, e, store, "a b c")
		ctx, cancel := context.WithCancel(background)
		defer cancel()
		var errs []error
		for _, err := range Sweep(ctx, e, "mail", finding(7)) {
			if errs = append(errs, err); closes {
				is(t, e.Close(), nil)
			} else {
				cancel()
			}
		}
		h.Equal(t, len(errs), 2)
		is(t, errs[1], ErrStore)
		h.Equal(t, state(e, "a")+" "+state(e, "b"), "completed pending")
	}
}

func TestSweepRepeatsReadsDuringAnOutage(t *testing.T) {
	for _, failed := range []string{"IDEMSCAN", "INSPECT"} {
		for outage, want := range map[time.Duration]string{14 * time.Second: "a:completed b:completed", time.Minute: "error:store"} {
			synctest.Test(t, func(t *testing.T) {
				end := time.Now().Add(outage)
				store := &faultyStore{hook: func(action string) error {
					if action == failed && time.Now().Before(end) {
						return errProvider
					}
					return nil
				}}
				e := newExecutor(t, store)
				abandon(t, e, &store.MemoryStore, "a b")
				h.Equal(t, summary(Sweep(background, e, "mail", finding(7))), want)
			})
		}
	}
}

func TestUnconfirmedResultEndsTheSweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var healed atomic.Bool
		store := refusingComplete(&healed)
		e := newExecutor(t, store)
		abandon(t, e, &store.MemoryStore, "a b")
		h.Equal(t, summary(Sweep(background, e, "mail", finding(7))), "error:unconfirmed")
		healed.Store(true)
		is(t, e.Idle(background), nil)
		h.Equal(t, state(e, "a")+" "+state(e, "b"), "completed pending")
	})
}

// ringWithout has no key for one operation.
type ringWithout struct {
	KeyRing
	key string
}

func (r ringWithout) Current(ctx context.Context, fullKey string) (string, []byte, error) {
	if fullKey == r.key {
		return "", nil, errProvider
	}
	return r.KeyRing.Current(ctx, fullKey)
}

func TestProblemOfOneOperationDoesNotEndTheSweep(t *testing.T) {
	var log strings.Builder
	store, ring := &faultyStore{}, h.Must(ReadKeyFile(h.KeyFile(t)))
	abandon(t, newExecutor(t, store, WithKeyRing(ring)), &store.MemoryStore, "a b c d e")
	inspections := 0
	store.hook = func(action string) error {
		if action == "INSPECT" {
			if inspections++; inspections == 1 {
				return &storeError{code: "WRONGTYPE", sent: true, cause: errors.New("WRONGTYPE")}
			}
		}
		return nil
	}
	e := newExecutor(t, store, WithKeyRing(ringWithout{ring, "payments:b"}), WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	resolver := func(_ context.Context, abandoned Attempt) (float64, Resolution, error) {
		switch abandoned.Key {
		case "c":
			return 0, Completed, errProvider
		case "d":
			return math.NaN(), Completed, nil
		}
		return 7, Completed, nil
	}
	h.Equal(t, summary(Sweep(background, e, "mail", resolver)),
		"a:failed:store b:failed:key_unavailable c:failed:abandoned d:failed:unstorable e:completed")
	h.Equal(t, strings.Count(log.String(), "key=payments:"), 4)
}

func TestSweepCanOverrideRepeatFor(t *testing.T) {
	store := &MemoryStore{}
	e := newExecutor(t, store)
	abandon(t, e, store, "k", Repeatable())
	h.Equal(t, summary(Sweep(background, e, "mail", finding(7))), "k:run_again")
	store.Advance(22 * time.Hour)
	h.Equal(t, summary(Sweep(background, e, "mail", finding(7), WithRepeatFor(Forever))), "k:run_again")
	h.Equal(t, summary(Sweep(background, e, "mail", finding(7))), "k:completed")
}

func TestMisusedSweepSendsNothing(t *testing.T) {
	var actions []string
	e := newExecutor(t, recording(&actions))
	for _, got := range []string{
		summary(Sweep[int](background, e, "mail", nil)),
		summary(Sweep(background, e, strings.Repeat("n", 257), finding(7))),
		summary(Sweep(background, e, "mail", finding[fmt.Stringer](nil))),
		summary(Sweep(background, e, "mail", finding(7), WithRepeatFor(23))),
	} {
		h.Equal(t, got, "error:invalid")
	}
	h.Equal(t, len(actions), 0)
}

func TestSweepTakesAnyPrefixAndKeyAsBytes(t *testing.T) {
	t.Parallel()
	server := h.Must(Open(h.Node(t).Ready().URL(), patient))
	t.Cleanup(func() { server.Close() })
	memory := &MemoryStore{}
	for _, store := range []Store{server, memory} {
		for _, start := range []string{`[x]*?\` + "\xff", strings.Repeat("*", 2000)} {
			for _, key := range []string{start + "own:\xfe", start + "other:k"} {
				h.Must(store.send(background, newCommand("IDEM", key, "BEGIN", "-", "dead", "600000", "HOLD", "1", "KEEP")))
			}
			memory.Advance(time.Second)
			e := h.Must(New(store, start+"own:"))
			var got string
			h.Until(t, func() bool {
				got = summary(Sweep(background, e, "", finding(7)))
				return got != ""
			})
			h.Equal(t, got, "\xfe:completed")
			is(t, e.Close(), nil)
		}
	}
}

func TestRunAgainCountsOnlyAnAcceptedAbort(t *testing.T) {
	for fault, want := range map[string]string{"none": "run_again executed", "lost": "run_again executed", "resolved": "replayed"} {
		synctest.Test(t, func(t *testing.T) {
			store := &faultyStore{}
			other := newExecutor(t, store)
			abandon(t, other, &store.MemoryStore, "k")
			var isLost atomic.Bool
			isLost.Store(fault == "lost")
			store.hook = func(action string) error {
				if action == "ABORT" && isLost.Swap(false) {
					return errProvider
				}
				return nil
			}
			var outcomes []string
			e := newExecutor(t, store, WithTracer(func(ctx context.Context, _ string) (context.Context, func(string, bool)) {
				h.Equal(t, OperationName(ctx), "mail")
				return ctx, func(outcome string, _ bool) { outcomes = append(outcomes, outcome) }
			}))
			is(t, try(e, "k", returning(7), WithName("mail"), WithResolver(func(context.Context, Attempt) (int, Resolution, error) {
				if fault == "resolved" {
					h.Equal(t, summary(Sweep(background, other, "mail", finding(8))), "k:completed")
				}
				return 0, RunAgain, nil
			})), nil)
			is(t, e.Idle(background), nil)
			h.Equal(t, strings.Join(outcomes, " "), want)
		})
	}
}
