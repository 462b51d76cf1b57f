package idemecho_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/labstack/echo/v4"

	"idemd.example/idemd"
	"idemd.example/idemd/idemecho"
	"idemd.example/idemd/idemhttp"
)

var ada = idemhttp.Principal{Subject: "ada"}

func init() { slog.SetDefault(slog.New(slog.DiscardHandler)) }

func cover() echo.MiddlewareFunc {
	once, err := idemecho.New(&idemd.MemoryStore{}, "shop", func(echo.Context) idemhttp.Principal { return ada },
		func(echo.Context) string { return "acme" }, idemhttp.Config{KeyOptional: true})
	if err != nil {
		panic(err)
	}
	return once.Wrap
}

// send returns the status and the body, after "replay" for a replay.
func send(e *echo.Echo, key ...string) string {
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil)
	r.Header["Idempotency-Key"] = key
	e.ServeHTTP(w, r)
	if w.Header().Get("Idempotent-Replayed") != "" {
		return fmt.Sprint("replay ", w.Code, " ", w.Body)
	}
	return fmt.Sprint(w.Code, " ", w.Body)
}

func expect(t *testing.T, got, start string) {
	t.Helper()
	if !strings.HasPrefix(got, start) {
		t.Errorf("got %q, want %q", got, start)
	}
}

func TestResponsesEqualThoseOfEcho(t *testing.T) {
	for name, c := range map[string]struct {
		handler      echo.HandlerFunc
		first, retry string
	}{
		"NoContent":        {func(c echo.Context) error { return c.NoContent(200) }, "200", "replay 200"},
		"HTTP error":       {func(echo.Context) error { return echo.ErrPaymentRequired }, "402", "replay 402"},
		"unexpected error": {func(echo.Context) error { return io.EOF }, "500", "409"},
		"marked error":     {func(echo.Context) error { return idemd.NoEffect(echo.ErrBadGateway) }, "502", "502"},
		"late error":       {func(c echo.Context) error { c.JSON(201, "ok"); return idemd.NoEffect(io.EOF) }, "201", "409"},
	} {
		t.Run(name, func(t *testing.T) {
			e := echo.New()
			e.POST("/", c.handler, cover())
			plain := send(e)
			expect(t, plain, c.first)
			expect(t, send(e, "k"), plain)
			expect(t, send(e, "k"), c.retry)
		})
	}
}

func TestErrorIsRenderedOnce(t *testing.T) {
	for isWrapped, want := range map[bool]string{false: "status=402 size=2 error=<nil>", true: "status=402 size=2 error=EOF"} {
		e, renderings, log := echo.New(), 0, ""
		// This error handler does not check whether the response is committed.
		e.HTTPErrorHandler = func(_ error, c echo.Context) {
			renderings++
			c.String(http.StatusPaymentRequired, "no")
		}
		if isWrapped {
			e.HTTPErrorHandler = idemecho.RenderOnce(e.HTTPErrorHandler)
		}
		e.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c echo.Context) error {
				err := next(c)
				log = fmt.Sprintf("status=%d size=%d error=%v", c.Response().Status, c.Response().Size, err)
				return err
			}
		})
		e.POST("/", func(echo.Context) error { return io.EOF }, cover())
		expect(t, send(e, "k")+".", "402 no.")
		expect(t, log, want)
		expect(t, send(e, "k")+".", "replay 402 no.")
		expect(t, fmt.Sprint(renderings), "1")
	}
}

// With WrapMiddleware, idemhttp does not see the handler's error.
func TestWrapMiddlewareGivesNoEmpty200(t *testing.T) {
	once, _ := idemhttp.New(&idemd.MemoryStore{}, "shop", func(*http.Request) idemhttp.Principal { return ada },
		func(*http.Request) string { return "acme" }, idemhttp.Config{})
	e := echo.New()
	e.Logger.SetOutput(io.Discard)
	e.POST("/", func(echo.Context) error { return echo.ErrPaymentRequired }, echo.WrapMiddleware(once.Wrap))
	expect(t, send(e, "k"), "500")
	expect(t, send(e, "k"), "409")
}

func TestOuterDeadlineReachesTheHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeout := func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c echo.Context) error {
				ctx, cancel := context.WithTimeout(c.Request().Context(), time.Second)
				defer cancel()
				c.SetRequest(c.Request().WithContext(ctx))
				return next(c)
			}
		}
		e, began := echo.New(), time.Now()
		e.POST("/", func(c echo.Context) error {
			<-c.Request().Context().Done()
			return c.Request().Context().Err()
		}, timeout, cover())
		expect(t, send(e, "k"), "500")
		expect(t, time.Since(began).String(), "1s")
		expect(t, send(e, "k"), "409")
	})
}

func TestNameHasThePatternAndNeverThePath(t *testing.T) {
	var name string
	tracer := func(ctx context.Context, _ string) (context.Context, func(string, bool)) {
		name = idemd.OperationName(ctx)
		return ctx, func(string, bool) {}
	}
	once, _ := idemecho.New(&idemd.MemoryStore{}, "shop", func(echo.Context) string { return "ada" }, "acme", idemhttp.Config{Tracer: tracer})
	e := echo.New()
	e.Use(once.Wrap)
	e.POST("/pay/:id", func(c echo.Context) error { return c.NoContent(201) })
	for path, want := range map[string]string{"/pay/ada": "shop POST /pay/:id.", "/unknown/ada": "shop POST."} {
		e.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", path, nil))
		expect(t, name+".", want)
	}
}
