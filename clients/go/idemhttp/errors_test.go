package idemhttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"idemd.example/idemd"
	h "idemd.example/idemd/internal/harness"
)

// failing serves a handler through Serve, and renders each of its errors with the status.
func failing(t *testing.T, status int, config Config, handler func(http.ResponseWriter, *http.Request) error) *app {
	config.NoEffectFor = []error{syscall.ECONNREFUSED, os.ErrNotExist}
	a := (&app{config: config}).build(t)
	a.router = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.Equal(t, a.once.Serve(w, r, handler, func(w http.ResponseWriter, r *http.Request, _ error) {
			if status != 0 {
				respond(status, "error")(w, r)
			}
		}), nil)
	})
	return a
}

func returning(err error) func(http.ResponseWriter, *http.Request) error {
	return func(http.ResponseWriter, *http.Request) error { return err }
}

func TestOnlyErrorsWithoutAnEffectFreeTheKey(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for _, err := range []error{refused, syscall.ENOENT, idemd.NoEffect(io.EOF), fmt.Errorf("bank: %w", errors.Join(refused, idemd.NoEffect(io.EOF)))} {
		a := failing(t, 402, Config{}, returning(err))
		a.expect("402 first error")
		a.expect("402 first error")
	}
	nested := h.Must(idemd.New(&idemd.MemoryStore{}, "nested:"))
	defer nested.Close()
	_, ofNestedCall := idemd.Run(t.Context(), nested, "k", "f", func(context.Context) (int, error) { return 0, idemd.NoEffect(refused) })
	for _, err := range []error{io.EOF, errors.Join(refused, io.EOF), ofNestedCall} {
		a := failing(t, 503, Config{}, returning(err))
		a.expect("503 first error")
		a.expectProblem(409, pending)
	}
}

func TestErrorThatIsRenderedAsASuccessStaysPending(t *testing.T) {
	for _, err := range []error{io.EOF, idemd.NoEffect(io.EOF)} {
		a := failing(t, 200, Config{}, returning(err))
		a.expect("200 first error")
		a.expectProblem(409, pending)
	}
}

func TestErrorWithoutAResponseIsNeverAnEmpty200(t *testing.T) {
	a := failing(t, 0, Config{}, returning(io.EOF))
	a.expectProblem(500, noResponse)
	a.expectProblem(409, pending)
}

func TestErrorOfACancelledHandlerIsRenderedButNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := failing(t, 400, Config{}, func(_ http.ResponseWriter, r *http.Request) error {
			<-r.Context().Done()
			return r.Context().Err()
		})
		a.expect("400 first error")
		h.Equal(t, a.send().StatusCode, 409)
	})
}

func TestTakeoverSendsNoRefusalThatIsNotStored(t *testing.T) {
	for name, c := range map[string]struct {
		status     int
		err        error
		isLate     bool
		isReplaced bool
	}{
		"written":            {status: 400, isReplaced: true},
		"returned":           {status: 404, err: io.EOF, isReplaced: true},
		"released":           {status: 423, isReplaced: true},
		"402 without effect": {status: 402, err: idemd.NoEffect(io.EOF), isReplaced: true},
		"after the hold":     {status: 400, isLate: true, isReplaced: true},
		"stored decline":     {status: 402},
		"redirect":           {status: 303},
		"login":              {status: 401},
		"timeout":            {status: 408},
		"rate limit":         {status: 429},
		"server error":       {status: 500},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				config := Config{Repeatable: true, ReleaseStatuses: []int{423}, Logger: slog.New(slog.NewTextHandler(&log, nil))}
				isFirst := true
				a := failing(t, c.status, config, func(w http.ResponseWriter, r *http.Request) error {
					if isFirst {
						isFirst = false
						SetEffect(r.Context(), EffectUnknown)
						respond(400, "unknown")(w, r)
						return nil
					}
					if c.isLate {
						<-r.Context().Done()
					}
					w.Header().Set("Cart", "empty")
					if c.err == nil {
						respond(c.status, "error")(w, r)
					}
					return c.err
				})
				a.expect("400 first unknown")
				inProgress := a.expectProblem(409, pending)
				a.store.(*idemd.MemoryStore).Advance(time.Hour)
				log.Reset()

				if !c.isReplaced {
					a.expect(fmt.Sprint(c.status, " first error"))
					return
				}
				h.Equal(t, a.expect(inProgress.text).Header, inProgress.Header)
				h.Contains(t, log.String(), fmt.Sprint("the handler responded with ", c.status))
				a.expectProblem(409, pending)
			})
		})
	}
}
