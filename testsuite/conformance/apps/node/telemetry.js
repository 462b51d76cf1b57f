// Sentry and OpenTelemetry, which must be loaded before the framework. They record every request, and send nothing.
"use strict";

const { registerInstrumentations } = require("@opentelemetry/instrumentation");
const { ExpressInstrumentation } = require("@opentelemetry/instrumentation-express");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { NestInstrumentation } = require("@opentelemetry/instrumentation-nestjs-core");
const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = require("@opentelemetry/sdk-trace-node");

const Sentry = require(process.argv[1].endsWith("nestjs.js") ? "@sentry/nestjs" : "@sentry/node");

new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(new InMemorySpanExporter())] }).register();
registerInstrumentations({ instrumentations: [new HttpInstrumentation(), new ExpressInstrumentation(), new NestInstrumentation()] });

Sentry.init({
  dsn: "http://key@sentry.invalid/1",
  tracesSampleRate: 1,
  transport: () => ({ send: async () => ({}), flush: async () => true }),
});
