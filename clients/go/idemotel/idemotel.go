// Package idemotel reports the calls of idemd to OpenTelemetry.
package idemotel

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
)

// Tracer returns a tracer for [idemd.WithTracer]. Pass otel.GetTracerProvider() to use the global provider.
//
// A span has only the attributes "outcome" and, if the operation has one, "name". An error sets the span's status, without the error's text.
// The note of an unfinished operation gets the id of its trace.
func Tracer(provider trace.TracerProvider) idemd.Tracer {
	tracer := provider.Tracer("idemd")
	return func(ctx context.Context, name string) (context.Context, func(string, bool)) {
		ctx, span := tracer.Start(ctx, name)
		if operation := idemd.OperationName(ctx); operation != "" {
			// OTLP allows only UTF-8 in a string.
			span.SetAttributes(attribute.String("name", strings.ToValidUTF8(operation, "\uFFFD")))
		}
		return bridge.WithTraceReader(ctx, traceID), func(outcome string, failed bool) {
			span.SetAttributes(attribute.String("outcome", outcome))
			if failed {
				span.SetStatus(codes.Error, outcome)
			}
			span.End()
		}
	}
}

func traceID(ctx context.Context) string {
	if span := trace.SpanContextFromContext(ctx); span.IsValid() {
		return span.TraceID().String()
	}
	return ""
}
