package idemgin_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"

	"idemd.example/idemd"
	"idemd.example/idemd/idemgin"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

func newApp(store idemd.Store, createOrder gin.HandlerFunc) (http.Handler, error) {
	router, config := gin.New(), idemhttp.Config{KeyPrefix: "payments:", Repeatable: true}
	authorize := func(c *gin.Context) { c.Set("user", "ada") }

	principal := func(c *gin.Context) idemhttp.Principal { return idemhttp.Principal{Subject: c.GetString("user")} }
	scope := func(*gin.Context) string { return "the only tenant" }
	once, err := idemgin.New(store, "shop", principal, scope, config)
	if err != nil {
		return nil, err
	}
	router.Use(renderErrors)
	router.POST("/orders", authorize, once.Handler(renderErrors), createOrder)
	return router, nil
}

func TestQuickStart(t *testing.T) {
	charges := 0
	app, err := newApp(&idemd.MemoryStore{}, func(c *gin.Context) {
		charges++
		c.JSON(http.StatusCreated, gin.H{"charge": charges})
	})
	if err != nil {
		t.Fatal(err)
	}
	idemtest.AssertIdempotent(t, app, httptest.NewRequest("POST", "/orders", nil), func() int { return charges }, idemtest.Options{})
}
