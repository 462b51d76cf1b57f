// Sentry and OpenTelemetry, which must be loaded before the framework. They record every request, and send nothing.
"use strict";

const { context, trace } = require("@opentelemetry/api");
const { AsyncLocalStorageContextManager } = require("@opentelemetry/context-async-hooks");
const { registerInstrumentations } = require("@opentelemetry/instrumentation");
const { ExpressInstrumentation } = require("@opentelemetry/instrumentation-express");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { NestInstrumentation } = require("@opentelemetry/instrumentation-nestjs-core");
const { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } = require("@opentelemetry/sdk-trace");

const Sentry = require(process.argv[1].endsWith("nestjs.js") ? "@sentry/nestjs" : "@sentry/node");

context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter: new InMemorySpanExporter() })] }));
registerInstrumentations({ instrumentations: [new HttpInstrumentation(), new ExpressInstrumentation(), new NestInstrumentation()] });

Sentry.init({
  dsn: "http://key@sentry.invalid/1",
  tracesSampleRate: 1,
  transport: () => ({ send: async () => ({}), flush: async () => true }),
});
