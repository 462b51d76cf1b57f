// OpenTelemetry spans, if the application has installed the API. An error's message can contain a key, so a span has only its kind.
"use strict";

let api;
try {
  api = require("@opentelemetry/api");
} catch (error) {
  if (error.code !== "MODULE_NOT_FOUND") throw error;
}

/** Runs `execute(span)`, which resolves to `{ outcome }`, in an active span. Without the API, the span is undefined. */
function traced(name, execute) {
  if (!api) return execute();
  return api.trace.getTracer("idemd").startActiveSpan(name, async (span) => {
    try {
      const result = await execute(span);
      span.setAttribute("outcome", result.outcome);
      return result;
    } catch (error) {
      span.setAttribute("outcome", error?.kind ?? "failed").setStatus({ code: api.SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
}

/** Gives the span the name of its operation, if that has one. */
function nameSpan(span, name) {
  if (name !== "") span?.setAttribute("name", name);
}

/** Returns undefined unless the application records or propagates a trace. */
function traceIdOf(span) {
  const context = span?.spanContext();
  return context && context.traceId !== api.INVALID_TRACEID && api.isSpanContextValid(context) ? context.traceId.toLowerCase() : undefined;
}

module.exports = { nameSpan, traceIdOf, traced };
