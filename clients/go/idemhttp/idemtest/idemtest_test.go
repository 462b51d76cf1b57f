package idemtest

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	h "idemd.example/idemd/internal/harness"
)

type report struct{ strings.Builder }

func (*report) Helper()                             {}
func (r *report) Errorf(format string, args ...any) { fmt.Fprintf(r, format, args...) }

var isRevoked bool

func authorize(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isRevoked {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// enveloping wraps the body in an object with one more member.
func enveloping(name string, value func(http.ResponseWriter) any, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		inner := httptest.NewRecorder()
		next.ServeHTTP(inner, r)
		maps.Copy(w.Header(), inner.Header())
		fmt.Fprintf(w, `{"data":%s,"meta":[{%q:"%v"}]}`, inner.Body, name, value(w))
	})
}

func TestFaultsAreNamed(t *testing.T) {
	principal := func(r *http.Request) idemhttp.Principal { return idemhttp.Principal{Subject: r.Header.Get("User")} }
	once := h.Must(idemhttp.New(&idemd.MemoryStore{}, "shop", principal, func(*http.Request) string { return "acme" }, idemhttp.Config{Logger: slog.New(slog.DiscardHandler)}))
	defer once.Close()
	charges, requests := 0, 0
	pay := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		charges++
		w.Header().Set("Order", "17")
		fmt.Fprint(w, `"receipt"`)
	})
	count := func(http.ResponseWriter) any { requests++; return requests }
	for _, c := range []struct {
		app         http.Handler
		user, fault string
	}{
		{authorize(once.Wrap(pay)), "ada", ""},
		{authorize(enveloping("request_id", count, once.Wrap(pay))), "ada", ""},
		{authorize(pay), "ada", "not covered"},
		{authorize(enveloping("order", func(w http.ResponseWriter) any { return w.Header().Get("Order") }, once.Wrap(pay))), "ada", "depends on the handler"},
		{authorize(enveloping("order", func(w http.ResponseWriter) any { return w.Header()["Order"][0] }, once.Wrap(pay))), "ada", "depends on the handler"},
		{once.Wrap(authorize(pay)), "ada", "authorization is probably inside"},
		{once.Wrap(pay), "", "the middleware refused"},
		{http.NotFoundHandler(), "ada", "0 effects"},
		{once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			idemhttp.SetEffect(r.Context(), idemhttp.EffectUnknown)
			pay(w, r)
		})), "ada", "was not stored"},
	} {
		var got report
		isRevoked = false
		request := httptest.NewRequest("POST", "/payments", strings.NewReader("cents=1250"))
		request.Header.Set("User", c.user)
		AssertIdempotent(&got, c.app, request, func() int { return charges }, Options{
			Ignore: []string{"request_id"},
			Revoke: func() { isRevoked = true },
		})
		h.Contains(t, got.String(), c.fault)
		h.Equal(t, got.Len() == 0, c.fault == "")
	}
}
