//go:build telemetry

package main

import (
	"net/http"

	"apps/telemetry"

	sentryhttp "github.com/getsentry/sentry-go/http"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
)

func init() {
	telemetry.Start()
	instrument = func(app http.Handler) http.Handler {
		return otelhttp.NewHandler(sentryhttp.New(sentryhttp.Options{Repanic: true}).Handle(app), "shop")
	}
}
