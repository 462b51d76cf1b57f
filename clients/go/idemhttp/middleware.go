// Package idemhttp runs an HTTP request once per Idempotency-Key, and replays its response to retries.
//
// Place authentication, authorization, CORS, compression and timeouts outside the [Middleware].
// A replay skips everything inside it. The middleware shares its records with idem-gateway and the other idemd libraries.
package idemhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"idemd.example/idemd"
)

// Middleware covers the handlers that it wraps. It is safe for concurrent use.
type Middleware struct {
	namespace string
	principal func(*http.Request) Principal
	scope     func(*http.Request) string
	config    Config
	executor  *idemd.Executor
	inFlight  atomic.Int64
}

// New returns a middleware. It opens no connection, and each error matches [idemd.ErrInvalid].
//
// namespace names the service. principal returns the authenticated caller, and scope returns the caller's tenant.
// Never take them from a header that the client controls. After a change of any of the three, every retry runs again.
// The namespace and the scope have 1 to 8192 bytes.
func New(store idemd.Store, namespace string, principal func(*http.Request) Principal, scope func(*http.Request) string, config Config) (*Middleware, error) {
	config.setDefaults()
	err := config.check()
	if namespace == "" || len(namespace) > fieldBytesMax {
		err = errors.New("the namespace must have 1 to 8192 bytes")
	} else if principal == nil || scope == nil {
		err = errors.New("the functions for the principal and the scope must not be nil")
	}
	if err != nil {
		return nil, fmt.Errorf("idemhttp: %w: %w", idemd.ErrInvalid, err)
	}
	executor, err := idemd.New(store, keyPrefix, config.executorOptions()...)
	if err != nil {
		return nil, err
	}
	return &Middleware{namespace: namespace, principal: principal, scope: scope, config: config, executor: executor}, nil
}

// Idle waits until no handler runs and every response is stored. It returns ctx.Err() if ctx ends first.
func (m *Middleware) Idle(ctx context.Context) error { return m.executor.Idle(ctx) }

// Close is [idemd.Executor.Close], and waits for at most the ResponseTimeout. Call it after [http.Server.Shutdown].
func (m *Middleware) Close() error { return m.executor.Close() }

// Wrap covers a handler for POST, PUT, PATCH or DELETE. Other methods get 405.
//
// The handler runs on the request's goroutine. Its context keeps the request's values, but not its cancellation or deadline.
// Its request has no Idempotency-Key, unless [Config.ForwardKey] is set.
// It writes to a buffer, which is sent after it is stored. Flush sends nothing, Hijack fails, and 1xx responses are dropped.
// A panic leaves the record pending and causes a 500; only [http.ErrAbortHandler] propagates.
func (m *Middleware) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m.config.KeyOptional && len(r.Header.Values(m.config.KeyHeader)) == 0 || onlyRedirects(next, r) {
			next.ServeHTTP(w, r)
			return
		}
		ctx, outcome := context.WithoutCancel(r.Context()), "failed"
		if m.config.Tracer != nil {
			var end func(string, bool)
			ctx, end = m.config.Tracer(ctx, "idempotent_request")
			defer func() { end(outcome, outcome == "failed" || outcome == "unavailable") }()
		}
		x := &exchange{Middleware: m, w: w, r: r, next: next}
		response, p := x.serve(ctx)
		if p == nil {
			outcome = response.outcome
			response.send(w, m.config.ReplayMarker)
			return
		}
		if outcome = p.outcome; p.status >= 500 || p == lengthRequired || x.cause != nil {
			cmp.Or(m.config.Logger, slog.Default()).ErrorContext(ctx, "idemhttp: "+p.detail, "error", x.cause)
		}
		p.send(w, &m.config)
	})
}

var redirectType = reflect.TypeOf(http.RedirectHandler("/", http.StatusTemporaryRedirect))

// onlyRedirects finds the redirects of a ServeMux. They must not use the key, which belongs to the request at the new URL.
func onlyRedirects(handler http.Handler, r *http.Request) bool {
	if mux, ok := handler.(*http.ServeMux); ok {
		handler, _ = mux.Handler(r)
	}
	return reflect.TypeOf(handler) == redirectType
}

// exchange is one covered request.
type exchange struct {
	*Middleware
	w         http.ResponseWriter
	r         *http.Request
	next      http.Handler
	body      []byte
	createdAt time.Time // from Config.CreatedAt
	first     *response // the handler's response
	cause     error     // for the log
}

func (x *exchange) serve(ctx context.Context) (_ *response, p *problem) {
	afterPanic := callerPanicked
	defer func() {
		value := recover()
		if value == http.ErrAbortHandler {
			panic(value)
		} else if value != nil {
			p, x.cause = afterPanic, describePanic(value)
		}
	}()
	op, p := x.accept()
	if p != nil {
		return nil, p
	}
	defer x.inFlight.Add(-1)
	if x.inFlight.Add(1) > int64(x.config.MaxDetached) {
		return nil, tooManyInFlight
	}

	afterPanic = panicked
	ctx = context.WithValue(ctx, operationKey{}, op)
	outcome, err := x.execute(ctx, op)
	switch outcome := outcome.(type) {
	case idemd.Executed[idemd.Raw]:
		if !outcome.Stored {
			return nil, completionRefused
		}
		x.first.outcome = "executed"
		return x.first, nil
	case idemd.Replayed[idemd.Raw]:
		return decodeEnvelope(outcome.Value)
	case idemd.Pending[idemd.Raw]:
		return nil, pending
	case idemd.Abandoned[idemd.Raw]:
		return nil, unresolved(outcome.Forgotten)
	case idemd.Conflict[idemd.Raw]:
		return nil, conflict
	}
	// The no-effect error of a step frees only that step, and leaves the request pending.
	failure := err.(*idemd.Error)
	if failure.Kind == idemd.ErrNoEffect && failure.Step == "" || errors.Is(err, errUnknownEffect) {
		x.first.outcome = "not_stored"
		return x.first, nil
	}
	x.cause = err
	return nil, problemFor(failure)
}

func (x *exchange) execute(ctx context.Context, op operation) (idemd.Outcome[idemd.Raw], error) {
	options := []idemd.CallOption{idemd.WithResolver(x.resolve)}
	if x.config.CreatedAt != nil {
		options = append(options, idemd.WithCreatedAt(x.createdAt))
	}
	if !x.config.KeepUnresolved {
		return idemd.Execute(ctx, x.executor, op.key, op.fingerprint(), x.handle, options...)
	}
	// The handler may have steps, which need an operation.
	return idemd.ExecuteOperation(ctx, x.executor, op.key, op.fingerprint(), func(ctx context.Context, _ idemd.Operation) (idemd.Raw, error) {
		return x.handle(ctx)
	}, options...)
}

// describePanic omits a value of the application, which can contain a response.
func describePanic(value any) error {
	if _, ok := value.(runtime.Error); !ok {
		value = reflect.TypeOf(value)
	}
	return fmt.Errorf("panic: %v\n%s", value, debug.Stack())
}

func (x *exchange) handle(ctx context.Context) (_ idemd.Raw, err error) {
	var effects atomic.Uint32
	if x.first, err = x.capture(context.WithValue(ctx, effectKey{}, &effects), x.next); err != nil {
		return nil, err
	}
	if err = x.checkEffect(Effect(effects.Load())); err != nil {
		return nil, err
	}
	return x.first.envelope(x.config.ReplayHeaders)
}

func (x *exchange) resolve(ctx context.Context, attempt idemd.Attempt) (_ idemd.Raw, resolution idemd.Resolution, err error) {
	if x.config.Resolve == nil {
		return nil, idemd.Unknown, nil
	}
	response, captureError := x.capture(ctx, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		resolution, err = x.config.Resolve(w, r, attempt.Since)
	}))
	if err = cmp.Or(err, ctx.Err(), captureError); err != nil || resolution != idemd.Completed {
		return nil, resolution, err
	}
	// A stored response is final, so a missing one must not become an empty 200.
	if response.isImplicit {
		return nil, idemd.Unknown, errors.New("the function Resolve returned Completed without writing a response")
	}
	envelope, err := response.envelope(x.config.ReplayHeaders)
	return envelope, resolution, err
}

// capture runs a handler on a copy of the request. Each error is a problem.
//
// It starts no goroutine, because chi reuses a request's route parameters after ServeHTTP has returned.
func (x *exchange) capture(ctx context.Context, handler http.Handler) (*response, error) {
	limited, cancel := context.WithTimeout(ctx, x.config.ResponseTimeout)
	defer cancel()
	r := x.copyRequest(limited)
	r.Header.Set("Accept-Encoding", "identity")
	if !x.config.ForwardKey {
		// Any handler may be a proxy. With these headers, http.Transport resends a request after a lost response.
		r.Header.Del("Idempotency-Key")
		r.Header.Del("X-Idempotency-Key")
	}
	defer func() {
		// net/http removes only the temporary files of the original request.
		if r.MultipartForm != nil && x.r.MultipartForm == nil {
			r.MultipartForm.RemoveAll()
		}
	}()

	w := newRecorder(x.w, x.config.MaxResponseBytes, cancel)
	handler.ServeHTTP(w, r)
	// A cancelled handler often writes nothing, or an error that hides its effect.
	holdError, timeoutError := ctx.Err(), limited.Err()
	response, p := w.finish(&x.config)
	switch {
	case holdError != nil:
		return nil, holdEnded
	case timeoutError == context.DeadlineExceeded:
		return nil, timedOut
	case p != nil:
		return nil, p
	}
	return response, nil
}
