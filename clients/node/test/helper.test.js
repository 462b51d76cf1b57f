// assertIdempotent must pass a correct application, and name the fault of each wrong one.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import express from "express";
import { MemoryStore } from "idemd";
import { idempotency } from "idemd/express";
import { assertIdempotent } from "idemd/testing";
import request from "supertest";

const authorize = (req, res, next) => (req.app.locals.isRevoked ? res.sendStatus(403) : next());
const filter = (change) => (_req, res, next) => {
  const end = res.end.bind(res);
  res.end = (body) => (res.removeHeader("content-length"), end(res.statusCode === 201 ? JSON.stringify(change(JSON.parse(body), res)) : body));
  next();
};
const redact = filter((body, res) => (res.locals.isPrivate ? { ...body, card: undefined } : body));
const stamp = filter((body) => ({ ...body, meta: { requestId: Math.random() } }));

/** `route(idempotent, pay)` returns the route's handlers. */
function createShop(route) {
  const idempotent = idempotency(new MemoryStore(), { namespace: "shop", principal: () => "ada", scope: () => "acme" });
  let charges = 0;
  const pay = (_req, res) => ((res.locals.isPrivate = true), res.status(201).json({ charge: ++charges, card: "4242" }));
  return { app: express().set("env", "test").post("/", route(idempotent, pay)), countEffects: () => charges };
}

function run(route, options) {
  const { app, countEffects } = createShop(route);
  const send = (key) => request(app).post("/").set("Idempotency-Key", key);
  return assertIdempotent(send, { countEffects, revoke: () => (app.locals.isRevoked = true), ...options });
}

test("a correct application passes, with supertest and with fetch", async (t) => {
  const route = (idempotent, pay) => [stamp, authorize, idempotent(redact, pay)];
  await run(route, { ignore: ["requestId"] });
  const { app, countEffects } = createShop(route);
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const send = (key) => fetch(`http://127.0.0.1:${server.address().port}`, { method: "POST", headers: { "Idempotency-Key": key } });
  await assertIdempotent(send, { countEffects, ignore: ["requestId"] });
});

const FAULTS = {
  "an uncovered route": [(_idempotent, pay) => [authorize, pay], /ran again.*not covered/],
  "an outer filter that needs the handler": [(idempotent, pay) => [redact, authorize, idempotent(pay)], /4242.*outside idempotent/],
  "an outer filter that fails on a replay": [(idempotent, pay) => [filter((body, res) => (res.locals.isPrivate ? body : res.destroy())), idempotent(pay)], /no response.*outside/],
  "authorization inside": [(idempotent, pay) => idempotent(authorize, pay), /After revoke, the caller got 201.*authorization inside/],
  "a field that varies": [(idempotent, pay) => [stamp, idempotent(pay)], /`ignore`/],
  "a refusal of the middleware": [(idempotent, pay) => idempotent(pay), /refused the first request: 400/, { key: "a b" }],
  "a request without its effect": [(idempotent) => idempotent((_req, res) => res.sendStatus(422)), /0 effects.*422/],
  "a crash after the effect": [(idempotent, pay) => idempotent((req) => pay(req, { locals: {}, status: () => ({ json: assert.fail }) })), /refused the retry/],
  "a missing marker": [(idempotent, pay) => idempotent(pay), /lacks X-Replay/, { replayHeader: "X-Replay" }],
};

for (const [fault, [route, message, options]] of Object.entries(FAULTS)) {
  test(`the helper finds ${fault}`, () => assert.rejects(run(route, options), { name: "AssertionError", message: new RegExp(message, "s") }));
}
