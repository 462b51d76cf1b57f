// Package idemotel reports the calls of idemd to OpenTelemetry.
package idemotel

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"idemd.example/idemd"
)

// Tracer returns a tracer for [idemd.WithTracer]. Pass otel.GetTracerProvider() to use the global provider.
//
// A span has only the attribute "outcome". An error sets the span's status, without the error's text.
func Tracer(provider trace.TracerProvider) idemd.Tracer {
	tracer := provider.Tracer("idemd")
	return func(ctx context.Context, name string) (context.Context, func(string, bool)) {
		ctx, span := tracer.Start(ctx, name)
		return ctx, func(outcome string, failed bool) {
			span.SetAttributes(attribute.String("outcome", outcome))
			if failed {
				span.SetStatus(codes.Error, outcome)
			}
			span.End()
		}
	}
}
