//go:build telemetry

package main

import (
	"apps/telemetry"

	sentrygin "github.com/getsentry/sentry-go/gin"
	"github.com/gin-gonic/gin"
	"go.opentelemetry.io/contrib/instrumentation/github.com/gin-gonic/gin/otelgin"
)

func init() {
	telemetry.Start()
	instrument = func(router *gin.Engine) {
		router.Use(otelgin.Middleware("shop"), sentrygin.New(sentrygin.Options{Repanic: true}))
	}
}
