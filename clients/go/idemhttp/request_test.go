package idemhttp

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"idemd.example/idemd"
	h "idemd.example/idemd/internal/harness"
)

func TestRefusedRequestsDoNotUseTheKey(t *testing.T) {
	everywhere(t, func(t *testing.T) {
		a, long := start(t, &app{config: Config{MaxRequestBytes: 2, Challenge: "Bearer"}}), strings.Repeat("x", 8193)
		h.Equal(t, a.expectProblem(405, wrongMethod, method("GET"), header("User")).Header.Get("Allow"), "POST, PUT, PATCH, DELETE")
		h.Equal(t, a.expectProblem(401, unauthenticated, header("User"), key()).Header.Get("WWW-Authenticate"), "Bearer")
		a.expectProblem(500, principalTooLong, header("User", long))
		a.expectProblem(500, wrongScope, header("Tenant"))
		a.expectProblem(500, wrongScope, header("Tenant", long))
		a.expectProblem(400, keyMissing, key(), body("long")) // The key is checked before the body.
		a.expectProblem(400, keyRepeated, key("k", "k"))
		a.expectProblem(400, keyEmpty, key(`""`))
		for _, wrong := range []string{"a b", "é", `"k`, `"k";a=1`, `"\k"`} {
			a.expectProblem(400, keyInvalid, key(wrong))
		}
		a.expectProblem(400, pathTooLong, target(long))
		a.expectProblem(400, queryTooLong, target("?"+long))
		a.expectProblem(400, contentTypeTooLong, header("Content-Type", long))
		a.expectProblem(400, contentTypeRepeated, header("Content-Type", "a/b", "a/b"))
		a.expectProblem(413, requestTooLarge, body("abc"))
		a.expectProblem(413, requestTooLarge, body("abc"), chunked)
		a.expect("201 first ok")
		h.Equal(t, a.runs.Load(), 1)
	})
}

func TestBrokenBodiesAreRefused(t *testing.T) {
	a := new(app).build(t)
	a.expectProblem(400, requestBroken, func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF)) })
	a.expectProblem(400, wrongLength, func(r *http.Request) { r.ContentLength = 1 })
	a.expectProblem(413, requestTooLarge, func(r *http.Request) { r.Body = http.MaxBytesReader(nil, r.Body, 1) })
	// https://github.com/hmchangw/newchat/pull/109: the middleware reads the body without a limit.
	large := strings.NewReader(strings.Repeat("x", 1<<20))
	a.expectProblem(413, requestTooLarge, chunked, func(r *http.Request) { r.Body = io.NopCloser(large) })
	h.Equal(t, 1<<20-large.Len(), 64<<10+1)
}

func TestKeysAndFingerprints(t *testing.T) {
	everywhere(t, func(t *testing.T) {
		a := start(t, &app{})
		a.expect("201 first ok")
		for _, same := range []change{chunked, header("Accept", "a/b")} {
			a.expect("201 replay ok", same)
		}
		// https://github.com/mikkelchokolate/Veil/issues/65: the fingerprint omits the Content-Type.
		for _, other := range []change{body("no"), method("PUT"), target("/b/pay/1"), target("/a/pay/%31"), target("?dry=1"),
			header("Content-Type", "a/b"), header("X-Http-Method-Override", "DELETE")} {
			a.expectProblem(409, conflict, other)
		}
		for _, other := range []change{key("K"), header("Tenant", "other")} {
			a.expect("201 first ok", other)
		}
		h.Equal(t, a.runs.Load(), 3)
		a.store.(*idemd.MemoryStore).Advance(24 * time.Hour)
		a.expect("201 first ok")
	})
}

func TestOptions(t *testing.T) {
	var outcomes []string
	a := (&app{config: Config{KeyHeader: "x-key", KeyOptional: true, ReplayMarker: "-", IETF: true, ProblemBase: "/docs#",
		Tracer: func(ctx context.Context, _ string) (context.Context, func(string, bool)) {
			return ctx, func(outcome string, _ bool) { outcomes = append(outcomes, outcome) }
		}}}).build(t)
	for range 2 {
		a.expect("201 first ok", method("GET"), header("User"))
		a.expect("201 first ok", header("X-Key", "k"))
	}
	h.Contains(t, a.expectProblem(422, conflict, header("X-Key", "k"), body("no")).text, `"type":"/docs#reused","title":"x-key was`)
	h.Equal(t, a.send(header("X-Key", "")).StatusCode, 400)
	h.Equal(t, a.runs.Load(), 3)
	h.Equal(t, outcomes, []string{"executed", "replayed", "conflict", "refused"})
}

func TestWrongOptionsAreNamed(t *testing.T) {
	check := func(word string, config Config) {
		_, err := New(&idemd.MemoryStore{}, "shop", principalOf, scopeOf, config)
		h.Equal(t, errors.Is(err, idemd.ErrInvalid), true)
		h.Contains(t, err, word)
	}
	for word, config := range map[string]Config{
		"Retention": {Retention: 8 * 24 * time.Hour}, "Hold": {Hold: 48 * time.Hour}, "RepeatFor needs Repeatable": {RepeatFor: time.Hour},
		"MaxRequestBytes": {MaxRequestBytes: 1<<20 + 1}, "MaxResponseBytes": {MaxResponseBytes: -1}, "MaxInFlight": {MaxInFlight: -1},
		"KeyHeader": {KeyHeader: "a b"}, "ReplayMarker": {ReplayMarker: "ETag"}, "AllowPlaintext": {AllowPlaintext: true},
		"CreatedAt": {ExpireUnresolved: true, CreatedAt: createdAtOfBody}, "excludes Repeatable": {ExpireUnresolved: true, Repeatable: true},
		"NoEffectFor": {NoEffectFor: []error{nil}}, "excludes KeepUnresolved": {ExpireUnresolved: true, KeepUnresolved: true},
	} {
		check(word, config)
	}
	for _, prefix := range []string{"a b", "a{", "a}", "é", strings.Repeat("x", 129)} {
		check("KeyPrefix", Config{KeyPrefix: prefix})
	}
	for _, name := range append(h.Vector[[]string]("replay_headers", "refused"), "Idemd-Note") {
		check("ReplayHeaders", Config{ReplayHeaders: []string{name}})
	}
}

func TestPlainIDAndConstantScope(t *testing.T) {
	userOf := func(r *http.Request) string { return r.Header.Get("User") }
	a := new(app).build(t)
	a.router = h.Must(New(a.store, "shop", userOf, "acme", Config{})).Wrap(respond(201, "ok"))
	a.expectProblem(401, unauthenticated, header("User"))
	a.expect("201 first ok")

	principal := func(*http.Request) Principal { return Principal{Subject: "ada"} }
	a.router = h.Must(New(a.store, "shop", principal, scopeOf, Config{})).Wrap(respond(201, "again"))
	a.expect("201 replay ok")

	for _, scope := range []string{"", strings.Repeat("x", 8193)} {
		_, err := New(a.store, "shop", userOf, scope, Config{})
		h.Equal(t, errors.Is(err, idemd.ErrInvalid), true)
		h.Contains(t, err, "the scope must be")
	}
}

func TestWaitAndMaxInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := (&app{config: Config{MaxInFlight: 2, Wait: time.Minute}, handler: func(w http.ResponseWriter, _ *http.Request) { time.Sleep(time.Second); w.WriteHeader(200) }}).build(t)
		for _, want := range []string{"200 first ", "200 replay "} {
			go a.expect(want)
			synctest.Wait()
		}
		a.expectProblem(503, tooManyInFlight, key("other"))
		time.Sleep(time.Minute)
		a.expect("200 first ", key("other"))
	})
}

func silent(http.ResponseWriter, *http.Request) {}

func TestResolverThatFailsChangesNothing(t *testing.T) {
	resolve := func(w http.ResponseWriter, r *http.Request, abandoned Abandoned) (idemd.Resolution, error) {
		h.Equal(t, abandoned.Key, "k")
		h.Equal(t, abandoned.Principal, Principal{AuthenticationType: "gateway", Subject: "ada"})
		h.Equal(t, abandoned.Scope, "acme")
		h.Equal(t, abandoned.Since.IsZero(), false)
		h.Equal(t, abandoned.Forgotten, false)
		h.Equal(t, h.Must(Derive(r.Context(), "bank")), h.Must(abandoned.Derive("bank")))
		switch r.Header.Get("Decision") {
		case "error":
			return idemd.RunAgain, io.EOF
		case "panic":
			panic("bug")
		case "completed":
			io.Copy(w, r.Body)
		}
		return idemd.Completed, nil
	}
	a := (&app{config: Config{Resolve: resolve}, outer: layers{recovering}, handler: silent}).build(t)
	a.expectProblem(500, noResponse)
	a.store.(*idemd.MemoryStore).Advance(time.Hour)
	a.expectProblem(409, abandoned, header("Decision", "write nothing"))
	a.expectProblem(409, abandoned, header("Decision", "error"))
	a.expect("500 first bug", header("Decision", "panic"))
	a.expect("200 replay ok", header("Decision", "completed"), key(`"k"`))
}

// createdAtOfBody returns the zero time unless the body has a time.
func createdAtOfBody(r *http.Request, _ string) time.Time {
	createdAt, _ := time.Parse(time.RFC3339, string(h.Must(io.ReadAll(r.Body))))
	return createdAt
}

func TestCreatedAt(t *testing.T) {
	after := func(d time.Duration) string { return time.Now().Add(d).Format(time.RFC3339) }
	a := (&app{config: Config{
		CreatedAt: func(r *http.Request, key string) time.Time {
			h.Equal(t, key, "k")
			return createdAtOfBody(r, key)
		},
		Resolve: func(_ http.ResponseWriter, r *http.Request, abandoned Abandoned) (idemd.Resolution, error) {
			h.Equal(t, abandoned.Forgotten, true)
			switch r.Header.Get("Decision") {
			case "again":
				return idemd.RunAgain, nil
			case "error":
				return idemd.Unknown, io.EOF
			}
			return idemd.Unknown, nil
		}}}).build(t)
	for _, wrong := range []string{"no time", "2000-12-31T23:59:59Z", after(time.Hour)} {
		h.Contains(t, a.expectProblem(400, creationTimeInvalid, body(wrong)).text, "missing-or-invalid")
	}
	young, old := after(30*time.Second), after(-23*time.Hour)
	a.expect("201 first "+young, body(young), key(`"k"`), header("User", "bob"))
	a.expectProblem(409, forgotten, body(old))
	a.expectProblem(409, forgotten, body(old), header("Decision", "error"))
	h.Equal(t, a.runs.Load(), 1)
	a.expect("201 first "+old, body(old), header("Decision", "again"))
}

func TestDeriveWithoutAKey(t *testing.T) {
	var ids []string
	optional := (&app{config: Config{KeyOptional: true}, handler: func(w http.ResponseWriter, r *http.Request) {
		ids = append(ids, h.Must(Derive(r.Context(), "bank")))
		h.Equal(t, h.Must(Derive(r.Context(), "bank")), ids[len(ids)-1])
		w.WriteHeader(http.StatusServiceUnavailable)
	}}).build(t)
	optional.send(key())
	optional.send(key())
	if ids[0] == ids[1] {
		t.Errorf("two requests without a key have the same id %s", ids[0])
	}
	// The outer middleware removes the key, and the retry must still charge with the same id.
	outer := (&app{config: Config{ReleaseStatuses: []int{503}}, inner: layers{optional.once.Wrap}, handler: optional.handler}).build(t)
	outer.send()
	outer.send()
	h.Equal(t, ids[3], ids[2])
}
