// Package idemgin runs a request to a gin route once per Idempotency-Key, and replays its response to retries.
//
// It adapts the package idemhttp, which describes the settings and the responses.
package idemgin

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/gin-gonic/gin"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/internal/bridge"
)

// Middleware covers the routes that have one of its handlers. It is safe for concurrent use.
type Middleware struct{ core *idemhttp.Middleware }

type contextKey struct{}

// New is [idemhttp.New], with functions that get gin's context.
func New[P string | idemhttp.Principal, S string | func(*gin.Context) string](store idemd.Store, namespace string, principal func(*gin.Context) P, scope S, config idemhttp.Config) (_ *Middleware, err error) {
	var core *idemhttp.Middleware
	switch scope := any(scope).(type) {
	case string:
		core, err = idemhttp.New(store, namespace, forRequest(principal), scope, config)
	case func(*gin.Context) string:
		core, err = idemhttp.New(store, namespace, forRequest(principal), forRequest(scope), config)
	}
	if err != nil {
		return nil, err
	}
	return &Middleware{core}, nil
}

func forRequest[T any](f func(*gin.Context) T) func(*http.Request) T {
	if f == nil {
		return nil // idemhttp.New reports it.
	}
	return func(r *http.Request) T { return f(r.Context().Value(contextKey{}).(*gin.Context)) }
}

// Handler covers the later handlers of a route like [idemhttp.Middleware.Wrap]. List it after authentication and authorization.
// [idemhttp.Derive] and [idemhttp.SetEffect] also take the gin.Context.
// An earlier handler may read the body with c.ShouldBindBodyWith or as a form. After c.GetRawData or c.ShouldBind of JSON, it must put the body back.
//
// A handler fails if it adds to c.Errors, as c.Error and c.AbortWithError do, unless it also writes a body with a status below 400.
// The status of the rendered error decides whether it is stored, so pass the application's middleware that renders c.Errors
// as errorHandler. That middleware may also stay in use for the whole router. Handler calls it after the last handler,
// and then empties c.Errors, so that no error is rendered twice.
//
// If errorHandler is nil, c.Errors is left to outer middleware, and a failure without a body is never stored. Its status is 500 by default.
// A 4xx that outer middleware then chooses reaches the client even in a takeover, so pass errorHandler on a repeatable route.
func (m *Middleware) Handler(errorHandler gin.HandlerFunc) gin.HandlerFunc {
	return func(c *gin.Context) {
		if m.core.Covers(c.Request) {
			(&exchange{c: c, errorHandler: errorHandler}).serve(m.core)
			return
		}
		m.core.Serve(c.Writer, c.Request, func(_ http.ResponseWriter, r *http.Request) error {
			c.Request = r
			c.Set(bridge.ContextName, r.Context())
			c.Next()
			unmark(c.Errors)
			return nil
		}, nil)
	}
}

// exchange is one covered request.
type exchange struct {
	c            *gin.Context
	errorHandler gin.HandlerFunc
	inner        *writer // It is nil unless the handlers ran.
	failure      error
}

func (x *exchange) serve(core *idemhttp.Middleware) {
	c := x.c
	request, outer := c.Request, c.Writer
	defer func() {
		c.Request, c.Writer = request, outer
		if x.inner == nil {
			c.Abort() // Otherwise gin would run the handlers after a replay.
		}
	}()
	var render func(http.ResponseWriter, *http.Request, error)
	if x.errorHandler != nil {
		render = func(http.ResponseWriter, *http.Request, error) { x.render() }
	}
	unrendered := core.Serve(outer, requestOf(c), x.handle, render)
	if unrendered == nil && x.failure != nil && (x.errorHandler != nil || x.inner.Size() <= 0) {
		c.Errors = nil // The response is complete, so outer middleware must not add to it.
	}
	// Outer middleware can still choose the status of an unrendered error, unless a handler has sent one.
	if unrendered == nil || x.inner.Written() {
		outer.WriteHeaderNow()
	}
}

// requestOf returns a copy of the request, with the route and the body that gin knows.
func requestOf(c *gin.Context) *http.Request {
	r := c.Request.WithContext(context.WithValue(c.Request.Context(), contextKey{}, c))
	r.Pattern = c.FullPath()
	cached, _ := c.Get(gin.BodyBytesKey)
	if body, ok := cached.([]byte); ok && r.Body != nil {
		// A body that was put back comes first, because it can differ from the cache, for example after its decryption.
		rest := bufio.NewReader(r.Body)
		if _, err := rest.Peek(1); err == nil {
			r.Body = io.NopCloser(rest)
		} else {
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
	}
	return r
}

func (x *exchange) handle(w http.ResponseWriter, r *http.Request) error {
	c := x.c
	x.inner = newWriter(w, c.Writer.Status())
	c.Request, c.Writer = r, x.inner
	c.Set(bridge.ContextName, r.Context())
	earlier := len(c.Errors)
	c.Next()

	added := c.Errors[min(earlier, len(c.Errors)):]
	if x.inner.Size() <= 0 || x.inner.Status() >= 400 {
		for _, err := range added {
			x.failure = errors.Join(x.failure, err.Err)
		}
	}
	unmark(added)
	switch {
	case x.failure == nil && len(added) > 0 && x.errorHandler != nil:
		x.render()
	case x.failure == nil:
		x.inner.finish()
	case x.errorHandler == nil:
		x.inner.finishFailure()
	}
	return x.failure
}

// render relies on c.Next, which does nothing after the last handler.
func (x *exchange) render() {
	x.errorHandler(x.c)
	x.c.Errors = nil
	x.inner.finish()
}

func unmark(list []*gin.Error) {
	for _, err := range list {
		err.Err = bridge.Unmark(err.Err)
	}
}

// StorageKey is [idemhttp.Middleware.StorageKey].
func (m *Middleware) StorageKey(principal idemhttp.Principal, scope, key string) string {
	return m.core.StorageKey(principal, scope, key)
}

// Idle is [idemhttp.Middleware.Idle].
func (m *Middleware) Idle(ctx context.Context) error { return m.core.Idle(ctx) }

// Close is [idemhttp.Middleware.Close].
func (m *Middleware) Close() error { return m.core.Close() }
