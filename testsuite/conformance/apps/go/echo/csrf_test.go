package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"apps/shop"

	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"

	"idemd.example/idemd"
	"idemd.example/idemd/idemecho"
	"idemd.example/idemd/idemhttp"
)

// This test is not in idemecho, whose module would gain the dependencies of echo's middleware.
func TestFormThatCSRFHasParsedIsCompared(t *testing.T) {
	principal := func(echo.Context) string { return "ada" }
	for _, hasLength := range []bool{true, false} {
		once := shop.Must(idemecho.New(&idemd.MemoryStore{}, "shop", principal, "shop", idemhttp.Config{}))
		e := echo.New()
		e.Use(middleware.CSRFWithConfig(middleware.CSRFConfig{TokenLookup: "form:csrf"}))
		e.POST("/", func(c echo.Context) error { return c.String(http.StatusCreated, c.FormValue("cents")+".") }, once.Wrap)
		for _, c := range []struct{ cents, want string }{{"5", "201 [] 5."}, {"50000", "409 []"}, {"5", "201 [true] 5."}} {
			w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", strings.NewReader("csrf=token&cents="+c.cents))
			r.Header = http.Header{"Content-Type": {echo.MIMEApplicationForm}, "Cookie": {"_csrf=token"}, "Idempotency-Key": {"k"}}
			if !hasLength {
				r.ContentLength = -1
			}
			e.ServeHTTP(w, r)
			if got := fmt.Sprint(w.Code, " ", w.Header()["Idempotent-Replayed"], " ", w.Body); !strings.HasPrefix(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		}
	}
}
