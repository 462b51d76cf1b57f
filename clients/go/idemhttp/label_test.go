package idemhttp

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
	h "idemd.example/idemd/internal/harness"
)

func TestLongNamesEqualTheVectors(t *testing.T) {
	for _, v := range h.Vector[[]struct{ Full, Stored string }]("labels", "derived_names") {
		h.Equal(t, shorten(v.Full), v.Stored)
	}
}

func TestNameHasThePatternAndNeverThePath(t *testing.T) {
	r := httptest.NewRequest("POST", "/pay/ada", nil)
	for pattern, want := range map[string]string{
		"":                          "shop POST",
		"/pay/{id}":                 "shop POST /pay/{id}",
		"POST /pay/{id}":            "shop POST /pay/{id}",
		"POST \t example.com/{id}/": "shop POST example.com/{id}/",
		"/pay now/:id":              "shop POST /pay now/:id",
	} {
		r.Pattern = pattern
		h.Equal(t, routeName("shop", r), want)
	}
	h.Equal(t, len(routeName(strings.Repeat("n", fieldBytesMax), r)), nameBytesMax)
	r.Method = "INVENTED"
	h.Equal(t, routeName("shop", r), "")
}

func noteOfBody(r *http.Request) string { return string(h.Must(io.ReadAll(r.Body))) }

func TestResolverGetsTheLabelAndItsAnswersAreCounted(t *testing.T) {
	const name = "shop POST /pay/{id}"
	var spans []string
	traceID := strings.Repeat("1", 32)
	a := (&app{handler: silent, config: Config{
		Note: noteOfBody,
		Tracer: func(ctx context.Context, span string) (context.Context, func(string, bool)) {
			h.Equal(t, idemd.OperationName(ctx), name)
			ctx = bridge.WithTraceReader(ctx, func(context.Context) string { return traceID })
			return ctx, func(outcome string, _ bool) { spans = append(spans, span+":"+outcome) }
		},
		Resolve: func(w http.ResponseWriter, r *http.Request, abandoned Abandoned) (idemd.Resolution, error) {
			h.Equal(t, []string{abandoned.Name, abandoned.Note, abandoned.TraceID}, []string{name, "ok", strings.Repeat("1", 32)})
			if abandoned.Key == "again" {
				return idemd.RunAgain, nil
			}
			respond(201, "found")(w, r)
			return idemd.Completed, nil
		},
	}}).build(t)
	a.send(key("found"))
	a.send(key("again"))
	a.store.(*idemd.MemoryStore).Advance(time.Hour)
	spans, traceID, a.handler = nil, strings.Repeat("2", 32), nil

	a.expect("201 replay found", key("found"))
	a.expect("201 replay found", key("found"))
	a.expect("201 first ok", key("again"))
	h.Equal(t, spans, []string{"idempotent_request:resolved", "idempotent_request:replayed", "idem_resolve:run_again", "idempotent_request:executed"})
}

func TestNoteThatFailsLeavesNoRecord(t *testing.T) {
	longest := strings.Repeat("x", 256-len("shop POST /pay/{id}"))
	a := (&app{outer: layers{recovering}, config: Config{Note: func(r *http.Request) string {
		if r.Header.Get("Bug") != "" {
			panic("bug")
		}
		return noteOfBody(r)
	}}}).build(t)
	a.expectProblem(500, noteTooLong, body(longest+"x"))
	a.expect("500 first bug", header("Bug", "1"))
	a.expect("201 first "+longest, body(longest))
}

func TestFailedRequestExpiresOnlyAfterItsRetries(t *testing.T) {
	const day = 24 * time.Hour
	// Each retry follows a pause. A 409 finds the record, and a 500 has run the handler again.
	pauses := []time.Duration{7 * day, 7 * day, 8 * day, 31 * day}
	for _, c := range []struct {
		config Config
		want   []int
	}{
		{Config{}, []int{409, 409, 500, 500}},
		{Config{Retention: 30 * day, MaxRetention: 30 * day}, []int{409, 409, 409, 500}},
		{Config{KeepUnresolved: true}, []int{409, 409, 409, 409}},
		{Config{ExpireUnresolved: true}, []int{500, 500, 500, 500}},
	} {
		store := &idemd.MemoryStore{MaxRetention: 30 * day}
		a := (&app{config: c.config, store: store, handler: silent}).build(t)
		a.expectProblem(500, noResponse)
		var got []int
		for _, pause := range pauses {
			store.Advance(pause)
			got = append(got, a.send().StatusCode)
		}
		h.Equal(t, got, c.want)
	}
}
