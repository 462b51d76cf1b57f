// This file is only compiled.
import v8 from "node:v8";
import { type NestInterceptor, UseInterceptors } from "@nestjs/common";
import express, { type Request, type Response } from "express";
import { AbandonedError, Executor, IdemError, MemoryStore, NoEffect, PendingError, RedisStore, SupersededError, UnstorableError, digest, isRetryable } from "idemd";
import { idempotency, keepBody } from "idemd/express";
import { Idempotency, IdempotencyInterceptor, type Operation } from "idemd/nestjs";
import { assertIdempotent } from "idemd/testing";

const url = "redis://127.0.0.1";
const once = new Executor(url, { prefix: "p:", retryForMs: 1, waitMs: 1, maxRetentionMs: 7_776_000_000 });
new Executor(url, { prefix: "p:", keepUnresolved: true });
// @ts-expect-error: Each call has its own creation time.
new Executor(url, { prefix: "p:", createdAt: 0 });
// @ts-expect-error: Each call has its own resolver.
new Executor(url, { prefix: "p:", resolveAbandoned: () => ({ action: "unknown" }) });
new MemoryStore().clear();
new Executor(new MemoryStore({ maxRetentionMs: 1 }), { prefix: "p:" });
new Executor(new RedisStore([url], { clusterName: "idem", deployment: "0".repeat(32), tls: { ca: "" } }), { prefix: "p:" });
// @ts-expect-error: The package takes no client of a Redis library.
new Executor({ duplicate() {} }, { prefix: "p:" });
// @ts-expect-error: The prefix is required.
new Executor(url, {});

new Executor(url, { prefix: "p:", keyRing: { fingerprintSecret: Buffer.alloc(32), current: async () => "destroyed" as const, lookup: () => Buffer.alloc(32) } });

const value = await once.runOnce("k", async ({ signal }) => ({ at: new Date(), flags: [signal.aborted] }));
value satisfies { at: string; flags: boolean[] };
// @ts-expect-error: JSON has no dates.
value.at.getTime();
(await once.runOnce("k", async () => {})) satisfies null;
class Receipt {
  id = "pi_1";
  note: any;
  refund() {}
}
const receipt = await once.runOnce("k", () => new Receipt(), { repeatable: true, repeatForMs: 1 });
receipt satisfies { id: string; note: unknown };
// @ts-expect-error: A result has lost its class.
receipt.refund;
once.runOnce("k", () => 1).catch((error: unknown) => error instanceof PendingError && error.retryAfterMs.toFixed());
const exact = new Executor(url, { prefix: "p:", codec: { encode: v8.serialize, decode: v8.deserialize } });
(await exact.runOnce("k", () => new Date())).getTime();

const result = await once.executeOnce("k", () => 1, { resolveAbandoned: async () => ({ action: "complete", value: 2 }) });
// @ts-expect-error: A pending operation has no value.
result.value;
if (result.outcome === "abandoned") result.forgotten satisfies boolean;
// @ts-expect-error: A string is not a time.
once.runOnce("k", () => 1, { createdAt: "2027-01-01" });
if (result.outcome === "executed") result.value satisfies number;
once.runOnce("k", () => 1).catch((error: unknown) => error instanceof IdemError && error.kind === "pending" && error.retryable);
once.runOnce("k", () => 1).catch((error: unknown) => error instanceof AbandonedError && error.since.getTime());
once.runOnce("k", () => 1n).catch((error: unknown) => error instanceof UnstorableError && error.value);
once.runOnce("k", () => 1).catch((error: unknown) => isRetryable(error) || (error instanceof SupersededError && [error.key, error.value]));

once.runOnce("k", () => 1, { name: "charge", note: "order 17", resolveAbandoned: ({ name, note, traceId }) => ({ action: "complete", value: (name + note + traceId).length }) });
for await (const report of once.sweep("charge", ({ key }) => ({ action: "complete", value: { id: key.trim(), at: new Date() } }), { repeatForMs: 1 })) {
  if (report.outcome === "completed") report.value satisfies { id: string; at: string };
  // @ts-expect-error: Only a completed operation has a value.
  else report.value;
}
// @ts-expect-error: A sweep needs a name.
once.sweep(() => ({ action: "unknown" }));

const paid = await once.runOperation("k", async ({ fence, derive, signal }) => {
  fence satisfies bigint;
  return { id: derive("bank"), at: new Date(+signal.aborted) };
}, { fingerprint: digest([1]), createdAt: new Date(), renewForMs: 1, repeatable: true, repeatForMs: Infinity });
paid satisfies { id: string; at: string };
(await exact.runOperation("k", () => new Date())).getTime();
await once.executeOperation("k", ({ derive }) => derive("bank"), {
  resolveAbandoned: async ({ derive, forgotten }) => (forgotten ? { action: "complete", value: derive("bank") } : { action: "unknown" }),
});
once.runOnce("k", () => Promise.reject(new NoEffect("refused", { cause: 1 })));
// @ts-expect-error: Only an operation has a fencing token.
once.runOnce("k", ({ fence }) => String(fence));

const idempotent = idempotency<Request, Response>(url, {
  namespace: "shop",
  principal: (req) => req.get("user"),
  scope: () => "acme",
  keyPrefix: "shop:",
  noEffectFor: [RangeError, NoEffect],
  keyFile: "keys.json",
  allowPlaintext: true,
  keyHeader: "X-Key",
  note: (req) => req.get("order"),
  keepUnresolved: true,
  createdAt: (req, key) => Number(req.get("created-at") ?? key),
  replayHeaders: ["Location"],
  retryForMs: 1,
  waitMs: 1,
  maxRetentionMs: 7_776_000_000,
  resolveAbandoned: async ({ key, derive, scope, note }) => ({ action: "complete", respond: (res) => res.json([key, derive("bank"), scope, note]) }),
});
const app = express().use(express.json({ verify: keepBody }));
app.post("/:id", idempotent(express.json(), [express.urlencoded()], async (req, res) => res.json([req.params.id, req.idempotency.derive("charge")])));
app.post("/", idempotent(express.Router(), (error: Error, _req: Request, res: Response, _next: unknown) => res.json(error.message)));
const send = (key: string) => fetch("/", { headers: { "Idempotency-Key": key } });
await assertIdempotent(send, { store: new MemoryStore(), countEffects: () => 0, ignore: ["id"], revoke: async () => {} });
// @ts-expect-error: The store is required.
await assertIdempotent(send, { countEffects: () => 0 });
const optional = idempotency<Request, Response>(url, { namespace: "n", principal: () => "p", scope: "s", keyRequired: false });
optional((req) => req.idempotency.derive("bank"));
// @ts-expect-error: A request without a key has no record.
optional((req) => req.idempotency.storageKey.length);
// @ts-expect-error: The scope is required.
idempotency(url, { namespace: "shop", principal: () => "ada" });

class Idempotent extends IdempotencyInterceptor<Request, Response> implements NestInterceptor {
  constructor() {
    super(url, { namespace: "shop", principal: (req) => req.get("user"), scope: () => "acme", repeatable: true });
  }
}
class Orders {
  @UseInterceptors(Idempotent, new Idempotent())
  create(@Idempotency() operation: Operation) {
    return operation.derive("order");
  }
}
