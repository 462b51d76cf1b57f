import assert from "node:assert/strict";
import { test } from "node:test";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { Executor, MemoryStore, NoEffect } from "idemd";

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();

test("each call and step has a span with its outcome, and with nothing else", async () => {
  const store = new MemoryStore();
  const once = new Executor(store, { prefix: "secret:" });
  const work = async ({ step }) => {
    await step("secret-1", () => "secret");
    await step("secret-2", () => Promise.reject(new NoEffect("secret"))).catch(() => {});
    throw new TypeError("secret");
  };
  for (const key of ["secret", "secret", ""]) await once.runOperation(key, work).catch(() => {});
  store.send = () => Promise.reject(new Error("secret"));
  await once.runOnce("secret", work).catch(() => {});

  const spans = exporter.getFinishedSpans();
  const parentOf = (span) => spans.findIndex((other) => other.spanContext().spanId === span.parentSpanContext?.spanId);
  const expected = [
    ["idem_step", "executed", 2, 0],
    ["idem_step", "no_effect", 2, 2],
    ...[["no_effect", 2], ["pending", 0], ["invalid", 2], ["store", 2]].map(([outcome, code]) => ["idem_execute_once", outcome, -1, code]),
  ];
  assert.deepEqual(
    spans.map((span) => [span.name, span.attributes, parentOf(span), span.status, span.events]),
    expected.map(([name, outcome, parent, code]) => [name, { outcome }, parent, { code }, []]),
  );
});
