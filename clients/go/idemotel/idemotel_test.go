package idemotel_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	api "go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"idemd.example/idemd"
	"idemd.example/idemd/idemotel"
	h "idemd.example/idemd/internal/harness"
)

func TestSpansHaveOnlyTheOutcome(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	tracer := idemotel.Tracer(trace.NewTracerProvider(trace.WithSpanProcessor(recorder)))
	e := h.Must(idemd.New(&idemd.MemoryStore{}, "p:", idemd.WithTracer(tracer)))
	idemd.Run(t.Context(), e, "k", idemd.NoFingerprint, func(ctx context.Context) (int, error) {
		h.Must(idemd.Run(ctx, e, "nested", idemd.NoFingerprint, func(context.Context) (int, error) { return 7, nil }))
		return 0, errors.New("card-4242")
	})
	spans := recorder.Ended()
	h.Equal(t, describe(recorder), []string{"idem_execute_once outcome=executed {Unset } []", "idem_execute_once outcome=work {Error work} []"})
	h.Equal(t, spans[0].Parent().SpanID(), spans[1].SpanContext().SpanID())
}

func TestNameIsAnAttributeAndTheNoteHasTheTrace(t *testing.T) {
	recorder, store := tracetest.NewSpanRecorder(), &idemd.MemoryStore{}
	tracer := idemotel.Tracer(trace.NewTracerProvider(trace.WithSpanProcessor(recorder)))
	traced := h.Must(idemd.New(store, "p:", idemd.WithTracer(tracer)))
	untraced := h.Must(idemd.New(store, "p:", idemd.WithTracer(idemotel.Tracer(noop.NewTracerProvider()))))
	longest := strings.Repeat("x", 256-len("mail")-len("trace= ")-32)
	for i, c := range []struct {
		executor *idemd.Executor
		note     string
		hasTrace bool
	}{{traced, "", true}, {traced, longest, true}, {traced, longest + "x", false}, {untraced, "order 17", false}} {
		var wantID string
		idemd.Run(t.Context(), c.executor, fmt.Sprint(i), idemd.NoFingerprint, func(ctx context.Context) (int, error) {
			if c.hasTrace {
				wantID = api.SpanContextFromContext(ctx).TraceID().String()
			}
			return 0, errors.New("timeout")
		}, idemd.WithName("mail"), idemd.WithNote(c.note))
		store.Advance(time.Hour)

		recorder.Reset()
		for _, err := range idemd.Sweep(t.Context(), traced, "mail", func(_ context.Context, old idemd.Attempt) (int, idemd.Resolution, error) {
			h.Equal(t, []string{old.Name, old.Note, old.TraceID}, []string{"mail", c.note, wantID})
			return 7, idemd.Completed, nil
		}) {
			h.Equal(t, err, nil)
		}
		h.Equal(t, describe(recorder), []string{"idem_resolve name=mail,outcome=resolved {Unset } []"})
	}
}

func describe(recorder *tracetest.SpanRecorder) (spans []string) {
	for _, span := range recorder.Ended() {
		set := attribute.NewSet(span.Attributes()...)
		spans = append(spans, fmt.Sprint(span.Name(), " ", set.Encoded(attribute.DefaultEncoder()), " ", span.Status(), span.Events()))
	}
	return spans
}
