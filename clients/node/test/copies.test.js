// Two copies of the package in one process, as in a monorepo. Each has its own files and its own ioredis.
import assert from "node:assert/strict";
import { cpSync, existsSync, mkdtempSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { test } from "node:test";
import express from "express";
import * as first from "idemd";
import { idempotency } from "idemd/express";
import { Server, mustNotRun, serve, treePath } from "./support.js";

const workspace = mkdtempSync(resolve("workspace-"));
cpSync(treePath("clients/node"), join(workspace, "node_modules/idemd"), { recursive: true, filter: (path) => !/node\/(test|node_modules)$/.test(path) });
// Only ioredis 5 has a separate parser.
for (const path of ["node_modules/ioredis", "node_modules/redis-errors", "node_modules/redis-parser"].filter(existsSync)) {
  cpSync(path, join(workspace, path), { recursive: true });
}
const requireSecond = createRequire(join(workspace, "index.js"));
const second = requireSecond("idemd");

const ROUTE = { namespace: "shop", principal: () => "ada", scope: "acme" };
const throwing = (error) => () => Promise.reject(error);

test("each class of errors knows the instances of the other copy, and no others", () => {
  const names = Object.keys(second).filter((name) => second[name].prototype instanceof Error);
  assert.ok(names.length >= 15);
  for (const made of names) {
    assert.notEqual(first[made], second[made]);
    const error = new second[made]();
    for (const name of names) assert.equal(error instanceof first[name], name === made || (name === "IdemError" && made !== "NoEffect"), `${made}, ${name}`);
  }
  class Refused extends first.NoEffect {}
  const checks = [new Refused(), new second.NoEffect(), null].map((error) => [error instanceof Refused, error instanceof second.NoEffect]);
  assert.deepEqual(checks, [[true, true], [false, true], [false, false]]);
});

test("NoEffect of the other copy frees the key, and its conflict is not retryable", async () => {
  const once = new first.Executor(new first.MemoryStore(), { prefix: "p:" });
  await assert.rejects(once.runOnce("k", throwing(new second.NoEffect())), { kind: "no_effect" });
  assert.equal(await once.runOnce("k", () => 1), 1);
  const conflict = await once.runOnce("k", mustNotRun, { fingerprint: "other" }).catch((error) => error);
  assert.deepEqual([conflict, new Error("wrapped", { cause: conflict })].map(second.isRetryable), [false, false]);
});

test("an error that has left a call of the other copy frees no outer key", async () => {
  const [outer, inner] = [first, second].map(({ Executor, MemoryStore }) => new Executor(new MemoryStore(), { prefix: "p:" }));
  const options = { noEffectFor: [RangeError] };
  await assert.rejects(outer.runOnce("k", () => inner.runOnce("k", throwing(new RangeError()), options), options), RangeError);
  await assert.rejects(outer.runOnce("k", mustNotRun), { kind: "pending" });
});

test("the stores of the other copy work, and their refusals stay final", async () => {
  const server = await new Server().start();
  for (const store of [new second.RedisStore(server.url), new second.MemoryStore()]) {
    const once = new first.Executor(store, { prefix: "p:", maxRetentionMs: 30 * 86_400_000, retryForMs: 1 });
    assert.deepEqual([await once.runOnce("k", () => 1), await once.runOnce("k", mustNotRun)], [1, 1]);
    assert.deepEqual(await Array.fromAsync(once.sweep("", mustNotRun)), []);
    const { cause } = await once.runOnce("long", mustNotRun, { retentionMs: 30 * 86_400_000 }).catch((error) => error);
    assert.deepEqual([cause.isFinal, cause.allowsRetry], [true, false]);
  }
});

test("a route works with keepBody, NoEffect and assertIdempotent of the other copy", async (t) => {
  const store = new first.MemoryStore();
  let charges = 0;
  const handler = (req, res) => (req.get("refuse") ? Promise.reject(new second.NoEffect("busy", { cause: new RangeError() })) : res.json(++charges));
  const app = express().use(express.json({ verify: requireSecond("idemd/express").keepBody }), idempotency(store, ROUTE)(handler));
  const post = await serve(t, app.use((error, _req, res, _next) => res.status(503).send(error.name)));
  assert.equal((await post({ headers: { refuse: "yes" } })).text, "RangeError");
  await requireSecond("idemd/testing").assertIdempotent((key) => post({ key }), { store, key: "k", countEffects: () => charges });
});
