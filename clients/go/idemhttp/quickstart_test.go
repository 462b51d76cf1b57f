package idemhttp_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

func newApp(store idemd.Store, createPayment http.HandlerFunc) (http.Handler, error) {
	principal := func(r *http.Request) idemhttp.Principal { return idemhttp.Principal{Subject: userOf(r)} }
	scope := func(*http.Request) string { return "the only tenant" }
	once, err := idemhttp.New(store, "shop", principal, scope, idemhttp.Config{ReplayHeaders: []string{"Location"}})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("POST /payments", authenticate(once.Wrap(createPayment)))
	return mux, nil
}

func userOf(r *http.Request) string { return r.Context().Value(userKey{}).(string) }

func TestQuickStart(t *testing.T) {
	charges := 0
	app, err := newApp(&idemd.MemoryStore{}, func(w http.ResponseWriter, _ *http.Request) {
		charges++
		fmt.Fprint(w, "receipt-", charges)
	})
	if err != nil {
		t.Fatal(err)
	}
	request := httptest.NewRequest("POST", "/payments", strings.NewReader(`{"cents": 1250}`))
	idemtest.AssertIdempotent(t, app, request, func() int { return charges }, idemtest.Options{})
}
