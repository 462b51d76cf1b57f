// Package idemhttp runs an HTTP request once per Idempotency-Key, and replays its response to retries.
//
// Code inside the [Middleware] runs once, and its output is stored. Code outside runs for every request.
// So place authentication, authorization, CORS, compression, timeouts and the recovery from panics outside.
//
// The middleware shares its records with idem-gateway and the other idemd libraries.
// The modules idemgin and idemecho adapt it to gin and echo, and the package idemtest tests a covered route.
package idemhttp

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
)

// Middleware covers the handlers that it wraps. It is safe for concurrent use.
type Middleware struct {
	namespace string
	principal func(*http.Request) Principal
	scope     func(*http.Request) string
	config    Config
	executor  *idemd.Executor
	inFlight  atomic.Int64
	logLimit  logLimit
}

// New returns a middleware. It opens no connection, and each error matches [idemd.ErrInvalid].
//
// namespace names the service. principal returns the authenticated caller, as a plain id or as a [Principal]. An empty id causes a 401.
// scope is a constant, or a function that returns the caller's tenant.
// Never take them from a header that the client controls. After a change of any of the three, every retry runs again.
// The namespace and the scope have 1 to 8192 bytes.
func New[P string | Principal, S string | func(*http.Request) string](store idemd.Store, namespace string, principal func(*http.Request) P, scope S, config Config) (*Middleware, error) {
	config.setDefaults()
	principalOf, principalError := principalFunc(principal)
	scopeOf, scopeError := scopeFunc(scope)
	err := cmp.Or(principalError, scopeError, config.check())
	if namespace == "" || len(namespace) > fieldBytesMax {
		err = errors.New("the namespace must have 1 to 8192 bytes")
	}
	if err != nil {
		return nil, fmt.Errorf("idemhttp: %w: %w", idemd.ErrInvalid, err)
	}
	executor, err := idemd.New(store, config.KeyPrefix, config.executorOptions()...)
	if err != nil {
		return nil, err
	}
	return &Middleware{namespace: namespace, principal: principalOf, scope: scopeOf, config: config, executor: executor}, nil
}

func principalFunc[P string | Principal](principal func(*http.Request) P) (func(*http.Request) Principal, error) {
	if principal == nil {
		return nil, errors.New("the function for the principal must not be nil")
	}
	if idOf, ok := any(principal).(func(*http.Request) string); ok {
		return func(r *http.Request) Principal { return Principal{Subject: idOf(r)} }, nil
	}
	return any(principal).(func(*http.Request) Principal), nil
}

func scopeFunc(scope any) (func(*http.Request) string, error) {
	switch scope := scope.(type) {
	case string:
		if isValidScope(scope) {
			return func(*http.Request) string { return scope }, nil
		}
	case func(*http.Request) string:
		if scope != nil {
			return scope, nil
		}
	}
	return nil, errors.New("the scope must be a string of 1 to 8192 bytes, or a function that is not nil")
}

// Idle waits until no handler runs and every response is stored. It returns ctx.Err() if ctx ends first.
func (m *Middleware) Idle(ctx context.Context) error { return m.executor.Idle(ctx) }

// Close is [idemd.Executor.Close], and waits for at most 30 s. Call it after [http.Server.Shutdown].
func (m *Middleware) Close() error { return m.executor.Close() }

// Wrap covers a handler for POST, PUT, PATCH or DELETE. Other methods get 405.
//
// The handler runs on the request's goroutine. Its context keeps the request's values and deadline, but a client's disconnect does not cancel it.
// That context also ends with the [Config.Hold]. The deadline does not limit the storing of the response.
// Its request has no Idempotency-Key, unless [Config.ForwardKey] is set.
// It writes to a buffer, which is sent after it is stored. Flush sends nothing, Hijack fails, and 1xx responses are dropped.
//
// Each response that the handler writes is stored, except for a 408, 429 or 5xx after the end of its context or with [Config.Repeatable].
// A handler that writes neither a status nor a byte causes a 500, and its record stays pending.
// A panic propagates, and also leaves the record pending.
//
// The name of the request's record has the route's pattern, if Wrap is inside a router that sets [http.Request.Pattern].
//
// Outer middleware that reads the body must put it back, unless it parses a form. Otherwise the request gets 500, or 411 without a length.
func (m *Middleware) Wrap(next http.Handler) http.Handler {
	handler := func(w http.ResponseWriter, r *http.Request) error {
		next.ServeHTTP(w, r)
		return nil
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { m.Serve(w, r, handler, nil) })
}

// Covers reports whether the middleware protects r. It is false only with [Config.KeyOptional], for a request without a key.
func (m *Middleware) Covers(r *http.Request) bool {
	return !m.config.KeyOptional || len(r.Header.Values(m.config.KeyHeader)) > 0
}

// Serve is like [Middleware.Wrap], for one request and a handler that can return an error. Adapters for frameworks call it.
//
// render is the application's error handler, and writes the response for that error. The response is stored if its status is 4xx,
// other than 408 and 429. Otherwise the record stays pending, unless [Config.NoEffectFor] or [idemd.NoEffect] frees it.
//
// Without render, an error is stored only if the handler has written its body. Serve then returns the handler's error if the caller still has to render it.
func (m *Middleware) Serve(w http.ResponseWriter, r *http.Request, handler func(http.ResponseWriter, *http.Request) error, render func(http.ResponseWriter, *http.Request, error)) error {
	x := &exchange{Middleware: m, w: w, r: r, route: r.Pattern, handler: handler, render: render}
	if !m.Covers(r) {
		x.runWithoutKey()
		return x.unrenderedError()
	}
	x.name = routeName(m.namespace, r)
	// These values remain after a panic.
	ctx, outcome, warning := context.WithoutCancel(r.Context()), "failed", "The request ended in a panic, so its record may stay pending."
	if m.config.Tracer != nil {
		var end func(string, bool)
		ctx, end = m.config.Tracer(bridge.WithName(ctx, x.name), "idempotent_request")
		defer func() { end(outcome, outcome == "failed" || outcome == "unavailable") }()
	}
	defer func() {
		if warning != "" {
			x.warn(ctx, warning)
		}
	}()
	response, p := x.serve(ctx)
	warning = x.warning
	if p != nil {
		if outcome = p.outcome; p.status >= 500 {
			warning = p.detail
		}
		p.send(w, &m.config)
		return nil
	}
	if outcome = response.outcome; x.isResolved {
		outcome = "resolved"
	}
	response.send(w, m.config.ReplayMarker)
	return x.unrenderedError()
}

// exchange is one request.
type exchange struct {
	*Middleware
	w       http.ResponseWriter
	r       *http.Request
	handler func(http.ResponseWriter, *http.Request) error
	render  func(http.ResponseWriter, *http.Request, error)

	operation    operation
	body         []byte
	name, note   string
	createdAt    time.Time // from Config.CreatedAt
	first        *response // the handler's response
	handlerError error
	isTakeover   bool
	isResolved   bool // This request has stored the response of Config.Resolve.

	// These fields are for the log.
	route, warning string
	cause          error // Only the store's errors are safe to log.
}

// runWithoutKey lets the handler use Derive, so that it serves clients with and without a key.
func (x *exchange) runWithoutKey() {
	// An outer middleware has removed the key, and its ids must stay the same in a retry.
	if handlingOf(x.r.Context()) != nil {
		x.run(x.w, x.r)
		return
	}
	h := &handling{derive: idemd.Operation{Key: rand.Text()}.Derive, isKeyless: true}
	r := x.r.WithContext(context.WithValue(x.r.Context(), handlingKey{}, h))
	// Only in the original request, net/http finds the temporary files to remove, and outer middleware finds the route.
	defer func() { x.r.MultipartForm, x.r.Pattern = r.MultipartForm, r.Pattern }()
	x.run(x.w, r)
}

func (x *exchange) run(w http.ResponseWriter, r *http.Request) {
	if x.handlerError = x.handler(w, r); x.handlerError != nil && x.render != nil {
		x.render(w, r, bridge.Unmark(x.handlerError))
	}
}

func (x *exchange) unrenderedError() error {
	if x.render != nil || x.first != nil && len(x.first.body) > 0 {
		return nil
	}
	return bridge.Unmark(x.handlerError)
}

func (x *exchange) serve(ctx context.Context) (_ *response, p *problem) {
	if x.operation, p = x.accept(); p != nil {
		return nil, p
	}
	defer x.inFlight.Add(-1)
	if x.inFlight.Add(1) > int64(x.config.MaxInFlight) {
		return nil, tooManyInFlight
	}

	// The executor sends COMPLETE and ABORT without this context, so the deadline cannot cut them off.
	if deadline, ok := x.r.Context().Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	outcome, err := x.execute(ctx)
	if errors.Is(err, idemd.ErrStore) && hasEnded(ctx) {
		x.cause = err
		return nil, deadlinePassed
	}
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
	return x.notStored(err.(*idemd.Error))
}

// notStored chooses between the handler's response and a problem document.
func (x *exchange) notStored(failure *idemd.Error) (*response, *problem) {
	switch {
	case !errors.Is(failure, errReleased) && !errors.Is(failure, errUnknownEffect):
		x.noteFailure(failure)
		return nil, problemFor(failure)
	case x.first.status == 0 && x.unrenderedError() == nil:
		// net/http would send an empty 200.
		if failure.Kind == idemd.ErrHoldLost {
			return nil, holdEnded
		}
		return nil, noResponse
	case failure.Kind == idemd.ErrNoEffect:
		x.first.outcome = "not_stored"
	case x.isTakeover && isRefusal(x.first.status):
		// The earlier attempt may have charged, and a client that believed the refusal would pay again with a new key.
		x.warning = unknownOutcome(x.first.status)
		return nil, doubtfulRefusal
	case failure.Kind == idemd.ErrHoldLost:
		x.first.outcome, x.warning = "failed", holdEnded.detail
	default:
		x.first.outcome, x.warning = "failed", unknownOutcome(x.first.status)
	}
	return x.first, nil
}

// isRefusal is false for the client errors that say how to retry.
func isRefusal(status int) bool {
	return status/100 == 4 && status != http.StatusUnauthorized && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests
}

func unknownOutcome(status int) string {
	return fmt.Sprintf("The request's outcome is unknown after the handler responded with %d, so its record stays pending.", status)
}

// noteFailure omits the errors of a resolver and of a key ring, which are the application's own.
func (x *exchange) noteFailure(failure *idemd.Error) {
	switch failure.Kind {
	case idemd.ErrAbandoned:
		x.warning = "The resolver failed, so its record stays abandoned."
	case idemd.ErrStore, idemd.ErrUnconfirmed, idemd.ErrUnstorable, idemd.ErrUndecodable:
		x.cause = failure
	}
}

func (x *exchange) execute(ctx context.Context) (idemd.Outcome[idemd.Raw], error) {
	op := x.operation
	key := x.callKey(op.principal, op.scope, op.key)
	options := []idemd.CallOption{idemd.WithName(x.name), idemd.WithNote(x.note)}
	if x.config.Resolve != nil {
		onResolved := bridge.OnResolved(func() { x.isResolved = true })
		options = append(options, idemd.WithResolver(x.resolve), onResolved.(idemd.CallOption))
	}
	if x.config.CreatedAt != nil {
		options = append(options, idemd.WithCreatedAt(x.createdAt))
	}
	return idemd.Execute(ctx, x.executor, key, op.fingerprint, x.handle, options...)
}

func (x *exchange) handle(ctx context.Context) (_ idemd.Raw, err error) {
	x.isTakeover = bridge.IsTakeover(ctx)
	h := &handling{derive: bridge.DeriveOf(ctx)}
	if x.first, err = x.capture(ctx, h, x.run); err != nil {
		return nil, err
	}
	switch x.ending(ctx, Effect(h.effects.Load())).fate() {
	case fatePending:
		return nil, errUnknownEffect
	case fateAbort:
		return nil, errReleased
	}
	envelope, err := x.first.envelope(x.config.ReplayHeaders)
	if err == nil || !keepsStatus(x.first.status) {
		return envelope, err
	}
	x.first = shortResponse(x.first.status, x.w, &x.config)
	return x.first.envelope(x.config.ReplayHeaders)
}

func (x *exchange) resolve(ctx context.Context, attempt idemd.Attempt) (_ idemd.Raw, resolution idemd.Resolution, err error) {
	abandoned := Abandoned{
		Key: x.operation.key, Principal: x.operation.principal, Scope: x.operation.scope,
		Since: attempt.Since, Forgotten: attempt.Forgotten, Derive: attempt.Derive,
		Name: attempt.Name, Note: attempt.Note, TraceID: attempt.TraceID,
	}
	response, captureError := x.capture(ctx, &handling{derive: attempt.Derive}, func(w http.ResponseWriter, r *http.Request) {
		resolution, err = x.config.Resolve(w, r, abandoned)
	})
	if err = cmp.Or(err, ctx.Err(), captureError); err != nil || resolution != idemd.Completed {
		return nil, resolution, err
	}
	if response.status == 0 {
		return nil, idemd.Unknown, errors.New("the function Resolve returned Completed without writing a response")
	}
	envelope, err := response.envelope(x.config.ReplayHeaders)
	return envelope, resolution, err
}

// capture runs a handler on a copy of the request. Each error is a problem.
//
// It starts no goroutine, because routers reuse a request's route parameters after ServeHTTP has returned.
func (x *exchange) capture(ctx context.Context, h *handling, handler http.HandlerFunc) (*response, error) {
	ctx, cancel := context.WithCancel(context.WithValue(ctx, handlingKey{}, h))
	defer cancel()
	r := x.copyRequest(ctx)
	r.Header.Set("Accept-Encoding", "identity")
	if !x.config.ForwardKey {
		// Any handler may be a proxy. With these headers, http.Transport resends a request after a lost response.
		r.Header.Del("Idempotency-Key")
		r.Header.Del("X-Idempotency-Key")
	}
	defer func() {
		x.route = r.Pattern // The router can be inside the middleware.
		// net/http removes only the temporary files of the original request.
		if r.MultipartForm != nil && x.r.MultipartForm == nil {
			r.MultipartForm.RemoveAll()
		}
	}()

	w := newRecorder(x.w, x.config.MaxResponseBytes, cancel)
	defer w.abandon(x.config.ReplayMarker)
	handler(w, r)
	response, p := w.finish(&x.config)
	if p != nil {
		return nil, p
	}
	return response, nil
}
