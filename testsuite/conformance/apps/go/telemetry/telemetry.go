//go:build telemetry

// Package telemetry starts Sentry and OpenTelemetry. Without a DSN and an exporter, they send nothing.
package telemetry

import (
	"log"

	"github.com/getsentry/sentry-go"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/trace"
)

// Start sets the global clients of both SDKs.
func Start() {
	if err := sentry.Init(sentry.ClientOptions{EnableTracing: true, TracesSampleRate: 1, SendDefaultPII: true}); err != nil {
		log.Fatal(err)
	}
	otel.SetTracerProvider(trace.NewTracerProvider())
}
