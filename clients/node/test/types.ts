// This file is only compiled.
import v8 from "node:v8";
import express, { type Request, type Response } from "express";
import { Executor, MemoryStore, NoEffect, NotCompleted, Unstorable, digest } from "idemd";
import { idempotency, keepBody, skippedOnReplay } from "idemd/express";
import { Cluster, Redis } from "ioredis";

const once = new Executor(new Redis(), { prefix: "p:", deployment: "0".repeat(32), retryForMs: 1, waitMs: 1, maxRetentionMs: 7_776_000_000 });
new Executor(new Redis(), { prefix: "p:", keepUnresolved: true, resumeForMs: 1 });
// @ts-expect-error: Each call has its own creation time.
new Executor(new Redis(), { prefix: "p:", createdAt: 0 });
new Executor(new MemoryStore({ maxRetentionMs: 1 }), { prefix: "p:" });
new Executor(new Cluster([]), { prefix: "p:" });
// @ts-expect-error: The prefix is required.
new Executor(new Redis(), {});

new Executor(new Redis(), { prefix: "p:", keyRing: { fingerprintSecret: Buffer.alloc(32), current: async () => "destroyed" as const, lookup: () => Buffer.alloc(32) } });

const value = await once.runOnce("k", async ({ signal }) => ({ at: new Date(), flags: [signal.aborted] }));
value satisfies { at: string; flags: boolean[] };
// @ts-expect-error: JSON has no dates.
value.at.getTime();
(await once.runOnce("k", async () => {})) satisfies null;
const exact = new Executor(new Redis(), { prefix: "p:", codec: { encode: v8.serialize, decode: v8.deserialize } });
(await exact.runOnce("k", () => new Date())).getTime();

const result = await once.executeOnce("k", () => 1, { resolveAbandoned: async () => ({ action: "complete", value: 2 }) });
// @ts-expect-error: A pending operation has no value.
result.value;
if (result.outcome === "abandoned") result.forgotten satisfies boolean;
// @ts-expect-error: A string is not a time.
once.runOnce("k", () => 1, { createdAt: "2027-01-01" });
if (result.outcome === "executed") result.value satisfies number;
once.runOnce("k", () => 1).catch((error: unknown) => error instanceof NotCompleted && error.code === "pending");
once.runOnce("k", () => 1n).catch((error: unknown) => error instanceof Unstorable && error.value);

const paid = await once.runOperation("k", async ({ fence, derive, resolveSteps, step }) => {
  resolveSteps(async ({ step, forgotten }) => (forgotten ? { action: "complete", value: step } : { action: "unknown" }));
  fence satisfies bigint;
  (await step("a", ({ signal }) => new Date(+signal.aborted), { repeatable: true, repeatForMs: Infinity, fingerprint: "f" })) satisfies string;
  return step("b", () => derive("bank"), { resolveAbandoned: ({ step }) => ({ action: "complete", value: step }) });
}, { fingerprint: digest([1]), createdAt: new Date(), renewForMs: 1, resumable: true });
paid satisfies string;
await exact.executeOperation("k", async ({ step }) => (await step("a", () => new Date())).getTime());
// @ts-expect-error: Work without an operation has no steps to resume.
once.runOnce("k", () => Promise.reject(new NoEffect("refused", { cause: 1 })), { resumable: true });

const idempotent = idempotency<Request, Response>(new Redis(), {
  namespace: "shop",
  principal: (req) => req.get("user"),
  scope: () => "acme",
  deployment: "0".repeat(32),
  keyFile: "keys.json",
  allowPlaintext: true,
  keyHeader: "X-Key",
  keepUnresolved: true,
  createdAt: (req, key) => Number(req.get("created-at") ?? key),
  replayHeaders: ["Location"],
  retryForMs: 1,
  waitMs: 1,
  maxRetentionMs: 7_776_000_000,
  resolveAbandoned: async ({ req }) => ({ action: "complete", respond: (res) => res.json(req.idempotency.storageKey) }),
});
const app = express().use(express.json({ verify: keepBody }));
app.post("/:id", idempotent(express.json(), [express.urlencoded()], async (req, res) => res.json([req.params.id, req.idempotency.derive("charge")])));
app.post("/", idempotent(skippedOnReplay((_req: Request, _res: Response, next) => next()), (_req, res) => res.end()));
idempotent(skippedOnReplay(express.Router()));
const optional = idempotency<Request, Response>(new Redis(), { namespace: "n", principal: () => "p", scope: () => "s", keyRequired: false });
// @ts-expect-error: A request without a key has no operation.
optional((req) => req.idempotency.storageKey);
// @ts-expect-error: The scope is required.
idempotency(new Redis(), { namespace: "shop", principal: () => "ada" });
