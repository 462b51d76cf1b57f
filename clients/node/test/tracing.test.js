import assert from "node:assert/strict";
import { test } from "node:test";
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import express from "express";
import { Executor, MemoryStore, NoEffect } from "idemd";
import { idempotency } from "idemd/express";
import { serve } from "./support.js";

const exporter = new InMemorySpanExporter();
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));

test("each call has a span with its outcome, and with nothing else", async () => {
  const store = new MemoryStore();
  const once = new Executor(store, { prefix: "secret:", retryForMs: 0 });
  const work = async () => {
    await once.runOnce("secret-1", () => "secret");
    await once.runOnce("secret-2", () => Promise.reject(new NoEffect("secret"))).catch(() => {});
    throw new TypeError("secret");
  };
  for (const key of ["secret", "secret", ""]) await once.runOperation(key, work).catch(() => {});
  store.send = () => Promise.reject(new Error("secret"));
  await once.runOperation("secret", work).catch(() => {});

  const spans = exporter.getFinishedSpans();
  const parentOf = (span) => spans.findIndex((other) => other.spanContext().spanId === span.parentSpanContext?.spanId);
  const expected = [["executed", 2, 0], ["no_effect", 2, 2], ["work", -1, 2], ["pending", -1, 0], ["invalid", -1, 2], ["store", -1, 2]];
  assert.deepEqual(
    spans.map((span) => [span.name, span.attributes, parentOf(span), span.status, span.events]),
    expected.map(([outcome, parent, code]) => ["idem_execute_once", { outcome }, parent, { code }, []]),
  );
});

test("a superseded call has that outcome in its span and in onOutcome", async () => {
  exporter.reset();
  const [store, outcomes] = [new MemoryStore(), []];
  const once = new Executor(store, { prefix: "p:", onOutcome: (outcome) => outcomes.push(outcome) });
  const work = () => (store.clear(), once.runOnce("k", () => "second").then(() => "first"));
  await assert.rejects(once.runOnce("k", work), { name: "SupersededError", key: "k", value: "first" });
  const expected = ["executed", "superseded"];
  assert.deepEqual([outcomes, exporter.getFinishedSpans().map((span) => span.attributes.outcome)], [expected, expected]);
});

test("the note has the trace id if it fits, and the span has the name and a resolver's outcome", async () => {
  const store = new MemoryStore();
  const once = new Executor(store, { prefix: "p:" });
  for (const [note, hasTrace] of [["", true], ["n".repeat(213), true], ["n".repeat(214), false]]) {
    exporter.reset();
    store.clear();
    await assert.rejects(once.runOnce("k", () => Promise.reject(new RangeError()), { name: "mail", note }), RangeError);
    store.advance(60_000);
    const resolveAbandoned = (abandoned) => ({ action: "complete", value: [abandoned.note, abandoned.traceId] });
    const result = await once.executeOnce("k", () => 1, { name: "mail", resolveAbandoned });
    const [failed, resolved] = exporter.getFinishedSpans();
    assert.deepEqual(result, { outcome: "replayed", value: [note, hasTrace ? failed.spanContext().traceId : ""] });
    assert.deepEqual(resolved.attributes, { name: "mail", outcome: "resolved" });
  }
});

test("a route's resolver gets the trace id of the failed request", async (t) => {
  exporter.reset();
  const store = new MemoryStore();
  const resolveAbandoned = ({ traceId }) => ({ action: "complete", respond: (res) => res.send(traceId) });
  const idempotent = idempotency(store, { namespace: "shop", principal: () => "ada", scope: "s", resolveAbandoned });
  const post = await serve(t, express().set("env", "test").use(idempotent(() => Promise.reject(new Error()))));
  await post();
  store.advance(120_000);
  const { text } = await post();
  const [failed, resolved] = exporter.getFinishedSpans();
  assert.deepEqual([text, resolved.attributes.outcome], [failed.spanContext().traceId, "resolved"]);
});

test("each request has a span with its name and its outcome, and with nothing else", async (t) => {
  exporter.reset();
  const idempotent = idempotency(new MemoryStore(), { namespace: "shop", principal: () => "secret", scope: () => "secret" });
  const handler = (req, res) => (req.get("fail") ? Promise.reject(new Error("secret")) : res.json("secret"));
  const post = await serve(t, express().set("env", "test").use(idempotent(handler)));
  for (const request of [{}, {}, { key: null }, { key: "other", headers: { fail: "yes" } }]) await post(request);
  assert.deepEqual(
    exporter.getFinishedSpans().map((span) => [span.name, span.attributes, span.events]),
    ["executed", "replayed", "refused", "failed"].map((outcome) => ["idempotent_request", { name: "shop POST", outcome }, []]),
  );
});
