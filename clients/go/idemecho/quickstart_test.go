package idemecho_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/labstack/echo/v4"

	"idemd.example/idemd"
	"idemd.example/idemd/idemecho"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

func authenticate(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		c.Set("user", "ada")
		return next(c)
	}
}

func newApp(store idemd.Store, createPayment echo.HandlerFunc) (http.Handler, error) {
	e := echo.New()

	principal := func(c echo.Context) idemhttp.Principal { return idemhttp.Principal{Subject: c.Get("user").(string)} }
	scope := func(echo.Context) string { return "the only tenant" }
	once, err := idemecho.New(store, "shop", principal, scope, idemhttp.Config{})
	if err != nil {
		return nil, err
	}
	e.HTTPErrorHandler = idemecho.RenderOnce(e.HTTPErrorHandler)
	e.POST("/payments", createPayment, authenticate, once.Wrap)
	return e, nil
}

func TestQuickStart(t *testing.T) {
	charges := 0
	app, err := newApp(&idemd.MemoryStore{}, func(echo.Context) error {
		charges++
		return echo.NewHTTPError(http.StatusPaymentRequired, "declined")
	})
	if err != nil {
		t.Fatal(err)
	}
	idemtest.AssertIdempotent(t, app, httptest.NewRequest("POST", "/payments", nil), func() int { return charges }, idemtest.Options{})
}
