package idemhttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"testing/synctest"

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
