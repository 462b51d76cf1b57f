package idemotel_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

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
	var got []string
	spans := recorder.Ended()
	for _, span := range spans {
		set := attribute.NewSet(span.Attributes()...)
		got = append(got, fmt.Sprint(span.Name(), " ", set.Encoded(attribute.DefaultEncoder()), " ", span.Status(), span.Events()))
	}
	h.Equal(t, got, []string{"idem_execute_once outcome=executed {Unset } []", "idem_execute_once outcome=work {Error work} []"})
	h.Equal(t, spans[0].Parent().SpanID(), spans[1].SpanContext().SpanID())
}
