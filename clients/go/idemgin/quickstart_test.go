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

func newApp(store idemd.Store, createPayment gin.HandlerFunc) (http.Handler, error) {
	router := gin.New()
	authenticate := func(c *gin.Context) { c.Set("user", "ada") }

	principal := func(c *gin.Context) idemhttp.Principal { return idemhttp.Principal{Subject: c.GetString("user")} }
	scope := func(*gin.Context) string { return "the only tenant" }
	once, err := idemgin.New(store, "shop", principal, scope, idemhttp.Config{})
	if err != nil {
		return nil, err
	}
	router.Use(renderErrors)
	router.POST("/payments", authenticate, once.Handler(renderErrors), createPayment)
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
	idemtest.AssertIdempotent(t, app, httptest.NewRequest("POST", "/payments", nil), func() int { return charges }, idemtest.Options{})
}
