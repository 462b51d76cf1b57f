//go:build telemetry

package main

import (
	"apps/telemetry"

	sentryecho "github.com/getsentry/sentry-go/echo"
	"github.com/labstack/echo/v4"
	"go.opentelemetry.io/contrib/instrumentation/github.com/labstack/echo/otelecho"
)

func init() {
	telemetry.Start()
	instrument = func(e *echo.Echo) {
		e.Use(otelecho.Middleware("shop"), sentryecho.New(sentryecho.Options{Repanic: true}))
	}
}
