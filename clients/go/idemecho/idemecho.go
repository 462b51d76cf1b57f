// Package idemecho runs a request to an echo route once per Idempotency-Key, and replays its response to retries.
//
// It adapts the package idemhttp, which describes the settings and the responses.
package idemecho

import (
	"context"
	"net/http"

	"github.com/labstack/echo/v4"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
)

// Middleware covers the routes that have its method Wrap. It is safe for concurrent use.
type Middleware struct{ core *idemhttp.Middleware }

type contextKey struct{}

// New is [idemhttp.New], with functions that get echo's context.
func New[P string | idemhttp.Principal, S string | func(echo.Context) string](store idemd.Store, namespace string, principal func(echo.Context) P, scope S, config idemhttp.Config) (_ *Middleware, err error) {
	var core *idemhttp.Middleware
	switch scope := any(scope).(type) {
	case string:
		core, err = idemhttp.New(store, namespace, forRequest(principal), scope, config)
	case func(echo.Context) string:
		core, err = idemhttp.New(store, namespace, forRequest(principal), forRequest(scope), config)
	}
	if err != nil {
		return nil, err
	}
	return &Middleware{core}, nil
}

func forRequest[T any](f func(echo.Context) T) func(*http.Request) T {
	if f == nil {
		return nil // idemhttp.New reports it.
	}
	return func(r *http.Request) T { return f(r.Context().Value(contextKey{}).(echo.Context)) }
}

// Wrap is an [echo.MiddlewareFunc] that covers a route like [idemhttp.Middleware.Wrap]. List it after authentication and authorization.
//
// The status of a returned error decides whether that error is stored, so Wrap passes the error to the HTTPErrorHandler itself.
// Wrap then returns nil, because echo would render the error again. [RenderOnce] lets outer middleware see the error.
// Middleware that translates errors belongs inside.
func (m *Middleware) Wrap(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		request, response := c.Request(), c.Response()
		if !m.core.Covers(request) {
			return m.core.Serve(response, request, func(_ http.ResponseWriter, r *http.Request) error {
				c.SetRequest(r)
				return next(c)
			}, nil)
		}
		defer c.SetRequest(request)
		defer c.SetResponse(response)

		handler := func(w http.ResponseWriter, r *http.Request) error {
			inner := echo.NewResponse(w, c.Echo())
			inner.Status = response.Status
			c.SetRequest(r)
			c.SetResponse(inner)
			return next(c)
		}
		var rendered error
		render := func(_ http.ResponseWriter, _ *http.Request, err error) {
			c.Error(err)
			rendered = err
		}
		r := request.WithContext(context.WithValue(request.Context(), contextKey{}, c))
		r.Pattern = c.Path()
		m.core.Serve(response, r, handler, render)
		if c.Get(renderedKey) == nil {
			return nil
		}
		return rendered
	}
}

const renderedKey = "idemecho.rendered"

// RenderOnce returns an error handler that calls handler once for each response.
// With it, [Middleware.Wrap] also returns the handler's error, so that outer loggers and tracers see it:
//
//	e.HTTPErrorHandler = idemecho.RenderOnce(e.HTTPErrorHandler)
func RenderOnce(handler echo.HTTPErrorHandler) echo.HTTPErrorHandler {
	return func(err error, c echo.Context) {
		if c.Get(renderedKey) == nil || !c.Response().Committed {
			handler(err, c)
			c.Set(renderedKey, true)
		}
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
