package idemhttp

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-chi/chi/v5"

	"idemd.example/idemd"
	h "idemd.example/idemd/internal/harness"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	h.Main(m)
}

type layers = []func(http.Handler) http.Handler

// app serves a covered handler at /a/pay/{id} and /b/pay/{id}.
type app struct {
	config       Config
	store        idemd.Store
	outer, inner layers
	handler      http.HandlerFunc

	t      *testing.T
	once   *Middleware
	router http.Handler
	server *httptest.Server
	runs   atomic.Int32
}

// everywhere runs a test behind both routers, with both protocols. start reads them from the test's name.
func everywhere(t *testing.T, test func(t *testing.T)) {
	for _, name := range []string{"mux,h1", "mux,h2", "chi,h1", "chi,h2"} {
		t.Run(name, test)
	}
}

func principalOf(r *http.Request) Principal {
	return Principal{AuthenticationType: "gateway", Subject: r.Header.Get("User")}
}

func scopeOf(r *http.Request) string { return r.Header.Get("Tenant") }

func (a *app) build(t *testing.T) *app {
	a.t, a.store = t, cmp.Or[idemd.Store](a.store, &idemd.MemoryStore{})
	a.once = h.Must(New(a.store, "shop", principalOf, scopeOf, a.config))
	t.Cleanup(func() { h.Equal(t, a.once.Close(), nil) })
	handler := chi.Chain(a.inner...).HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.runs.Add(1); a.handler != nil {
			a.handler(w, r)
			return
		}
		w.WriteHeader(http.StatusCreated)
		io.Copy(w, r.Body)
	})
	if strings.Contains(t.Name(), "chi,") {
		root, sub := chi.NewRouter(), chi.NewRouter()
		sub.With(a.once.Wrap).Handle("/pay/{id}", handler)
		root.Mount("/a", sub)
		root.Mount("/b", sub)
		a.router = root
	} else {
		root, sub := http.NewServeMux(), http.NewServeMux()
		sub.Handle("/pay/{id}", a.once.Wrap(handler))
		root.Handle("/a/", http.StripPrefix("/a", sub))
		root.Handle("/b/", http.StripPrefix("/b", sub))
		a.router = root
	}
	a.router = chi.Chain(a.outer...).Handler(a.router)
	return a
}

func start(t *testing.T, a *app) *app {
	a.server = httptest.NewUnstartedServer(a.build(t).router)
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(strings.Contains(t.Name(), ",h2"))
	protocols.SetHTTP1(!protocols.UnencryptedHTTP2())
	a.server.Config.Protocols = &protocols
	a.server.Start()
	a.server.Client().Transport.(*http.Transport).Protocols = &protocols
	t.Cleanup(a.server.Close)
	return a
}

type change = func(*http.Request)

func header(name string, values ...string) change {
	return func(r *http.Request) { r.Header[name] = values }
}

func key(values ...string) change { return header("Idempotency-Key", values...) }
func method(name string) change   { return func(r *http.Request) { r.Method = name } }
func target(url string) change    { return func(r *http.Request) { r.URL = h.Must(r.URL.Parse(url)) } }
func chunked(r *http.Request)     { r.ContentLength = -1 }

func body(text string) change {
	return func(r *http.Request) {
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
	}
}

type reply struct {
	*http.Response
	text string // the status, "replay" or "first", and the body
}

// send calls the router directly if the app has no server.
func (a *app) send(changes ...change) reply {
	r := h.Must(http.NewRequest("POST", "http://shop/a/pay/1", nil))
	if a.server != nil {
		r.URL.Host = a.server.Listener.Addr().String()
	}
	for _, change := range slices.Concat([]change{key("k"), header("User", "ada"), header("Tenant", "acme"), body("ok")}, changes) {
		change(r)
	}
	var response *http.Response
	var err error
	if a.server == nil {
		w := httptest.NewRecorder()
		a.router.ServeHTTP(w, r)
		response = w.Result()
	} else if response, err = a.server.Client().Transport.RoundTrip(r); err != nil {
		return reply{&http.Response{}, "error " + err.Error()}
	}
	defer response.Body.Close()
	kind := map[string]string{"": "first", "true": "replay"}[response.Header.Get("Idempotent-Replayed")]
	return reply{response, fmt.Sprintf("%d %s %s", response.StatusCode, kind, h.Must(io.ReadAll(response.Body)))}
}

func (a *app) expect(want string, changes ...change) reply {
	a.t.Helper()
	got := a.send(changes...)
	h.Equal(a.t, got.text, want)
	return got
}

func (a *app) expectProblem(status int, p *problem, changes ...change) reply {
	a.t.Helper()
	got := a.send(changes...)
	h.Equal(a.t, got.StatusCode, status)
	h.Equal(a.t, got.Header.Get("Content-Type"), "application/problem+json")
	h.Contains(a.t, got.text, p.detail)
	return got
}

// recovering stands for the application's recovery from panics.
func recovering(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if value := recover(); value != nil {
				respond(500, fmt.Sprint(value))(w, r)
			}
		}()
		next.ServeHTTP(w, r)
	})
}

// before returns middleware that calls f before the next handler.
func before(f http.HandlerFunc) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f(w, r); next.ServeHTTP(w, r) })
	}
}

// respond takes pairs of header names and values.
func respond(status int, body string, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for pair := range slices.Chunk(headers, 2) {
			w.Header()[pair[0]] = append(w.Header()[pair[0]], pair[1])
		}
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}
