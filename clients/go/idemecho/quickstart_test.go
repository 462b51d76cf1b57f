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

func authorize(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		c.Set("user", "ada")
		return next(c)
	}
}

func newApp(store idemd.Store, createOrder echo.HandlerFunc) (http.Handler, error) {
	e, config := echo.New(), idemhttp.Config{KeyPrefix: "payments:", Repeatable: true}

	principal := func(c echo.Context) idemhttp.Principal { return idemhttp.Principal{Subject: c.Get("user").(string)} }
	scope := func(echo.Context) string { return "the only tenant" }
	once, err := idemecho.New(store, "shop", principal, scope, config)
	if err != nil {
		return nil, err
	}
	e.HTTPErrorHandler = idemecho.RenderOnce(e.HTTPErrorHandler)
	e.POST("/orders", createOrder, authorize, once.Wrap)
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
	idemtest.AssertIdempotent(t, app, httptest.NewRequest("POST", "/orders", nil), func() int { return charges }, idemtest.Options{})
}
