// assertIdempotent must pass a correct application, and name the fault of each wrong one.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import express from "express";
import { Executor, MemoryStore } from "idemd";
import { idempotency } from "idemd/express";
import { assertIdempotent } from "idemd/testing";
import request from "supertest";

const IDENTITY = { namespace: "shop", principal: () => "ada", scope: "acme" };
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
  const store = new MemoryStore();
  const idempotent = idempotency(store, IDENTITY);
  let charges = 0;
  const pay = (_req, res) => ((res.locals.isPrivate = true), res.status(201).json({ charge: ++charges, card: "4242" }));
  return { app: express().set("env", "test").post("/", route(idempotent, pay)), store, countEffects: () => charges };
}

function run(route, options) {
  const { app, store, countEffects } = createShop(route);
  const send = (key) => request(app).post("/").set("Idempotency-Key", key);
  return assertIdempotent(send, { store, countEffects, revoke: () => (app.locals.isRevoked = true), ...options });
}

test("a correct application passes, with supertest and with fetch", async (t) => {
  const route = (idempotent, pay) => [stamp, authorize, idempotent(redact, pay)];
  await run(route, { ignore: ["requestId"] });
  const { app, store, countEffects } = createShop(route);
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const send = (key) => fetch(`http://127.0.0.1:${server.address().port}`, { method: "POST", headers: { "Idempotency-Key": key } });
  await assertIdempotent(send, { store, countEffects, ignore: ["requestId"] });
});

const FAULTS = {
  "an uncovered route": [(_idempotent, pay) => [authorize, pay], /ran again.*not protected/],
  "an outer filter that needs the handler": [(idempotent, pay) => [redact, authorize, idempotent(pay)], /4242.*outside idempotent/],
  "an outer filter that fails on a replay": [(idempotent, pay) => [filter((body, res) => (res.locals.isPrivate ? body : res.destroy())), idempotent(pay)], /no response.*outside/],
  "authorization inside": [(idempotent, pay) => idempotent(authorize, pay), /After revoke, the caller got 201.*authorization inside/],
  "a field that varies": [(idempotent, pay) => [stamp, idempotent(pay)], /`ignore`/],
  "a refusal of the middleware": [(idempotent, pay) => idempotent(pay), /refused the first request: 400/, { key: "a b" }],
  "a request without its effect": [(idempotent) => idempotent((_req, res) => res.sendStatus(422)), /0 effects.*422/],
  "a crash after the effect": [(idempotent, pay) => idempotent((req) => pay(req, { locals: {}, status: () => ({ json: assert.fail }) })), /refused the retry/],
  "a missing marker": [(idempotent, pay) => idempotent(pay), /has no X-Replay/, { replayHeader: "X-Replay" }],
  "another store": [(idempotent, pay) => idempotent(pay), /another store/, { store: new MemoryStore() }],
};

for (const [fault, [route, message, options]] of Object.entries(FAULTS)) {
  test(`the helper finds ${fault}`, () => assert.rejects(run(route, options), { name: "AssertionError", message: new RegExp(message, "s") }));
}

test("the helper needs a MemoryStore", () => assert.rejects(run((idempotent, pay) => idempotent(pay), { store: undefined }), /must be the MemoryStore/));

/** Tests a route whose `handler(shop, id)` returns its row. The provider charges once per key, and each time without one. */
async function runOrders(handler, options) {
  const store = new MemoryStore();
  const charges = [];
  const shop = {
    store,
    runs: 0,
    serial: 0,
    rows: new Map(),
    charge: (key = Symbol()) => (charges.includes(key) ? charges.indexOf(key) : charges.push(key) - 1),
    insert: (row) => shop.rows.get(row.id) ?? shop.rows.set(row.id, row).get(row.id),
  };
  const idempotent = idempotency(store, { ...IDENTITY, repeatable: true, ...options });
  const app = express().post("/", authorize, idempotent(async (req, res) => {
    const id = req.idempotency.derive("order");
    shop.runs++;
    res.status(shop.rows.has(id) ? 200 : 201).json({ ...(await handler(shop, id)), requestId: Math.random() });
  }));
  const send = (key) => request(app).post("/").set("Idempotency-Key", key);
  await send("earlier");
  shop.runs = 0;
  await assertIdempotent(send, { store, countEffects: () => charges.length, ignore: ["requestId"], revoke: () => (app.locals.isRevoked = true) });
  app.locals.isRevoked = false;
  assert.equal((await send("earlier")).headers["idempotent-replayed"], "true");
  return shop.runs;
}

const withoutKey = (shop, id) => shop.insert({ id, charge: shop.charge() });
const withDerivedKey = (shop, id) => shop.insert({ id, charge: shop.charge(id) });

const UNREPEATABLE = {
  "gives the provider no key": [withoutKey, "had another effect"],
  "gives the provider a serial id": [(shop, id) => shop.insert({ id, charge: shop.charge(++shop.serial) }), "had another effect"],
  "inserts its row under a serial id": [
    (shop, id) => shop.insert({ id: ++shop.serial, charge: shop.charge(id) }),
    'responded with 201 {"id":3,.* instead of 201 {"id":2,',
  ],
};

for (const [fault, [handler, promise]] of Object.entries(UNREPEATABLE)) {
  const message = new RegExp(`^the route is repeatable, but a second run of its handler ${promise}.*docs/guides/ask-or-repeat.md$`);
  test(`the helper finds a repeatable handler that ${fault}`, () => assert.rejects(runOrders(handler), { name: "AssertionError", message }));
}

test("a correct repeatable handler runs twice and passes, also with encryption", async () => {
  const unpaidRowFirst = (shop, id) => {
    const row = shop.insert({ id });
    row.charge ??= shop.charge(id);
    return row;
  };
  const secret = Buffer.alloc(32);
  const keyRing = { fingerprintSecret: secret, current: () => ({ id: "1", secret }), lookup: () => secret };
  assert.deepEqual([await runOrders(withDerivedKey), await runOrders(unpaidRowFirst), await runOrders(withDerivedKey, { keyRing })], [2, 2, 2]);
});

test("a route that is not repeatable runs once", async () => {
  assert.equal(await runOrders(withoutKey, { repeatable: false }), 1);
});

test("the record of an executor inside the handler stays", async () => {
  const handler = (shop, id) => new Executor(shop.store, { prefix: "charges:", repeatable: true }).runOnce(id, () => withoutKey(shop, id));
  assert.equal(await runOrders(handler), 2);
});

const WITHOUT_A_BODY = {
  "201  at /orders/2": (res, run) => res.status(201).location(`/orders/${run}`).end(),
  500: (res, run) => res.status(run === 1 ? 201 : 500).end(),
};

for (const [second, respond] of Object.entries(WITHOUT_A_BODY)) {
  test(`the helper finds a second run that responds with ${second}`, async () => {
    const store = new MemoryStore();
    let runs = 0;
    const app = express().post("/", idempotency(store, { ...IDENTITY, repeatable: true })((_req, res) => respond(res, ++runs)));
    const send = (key) => request(app).post("/").set("Idempotency-Key", key);
    await assert.rejects(assertIdempotent(send, { store, countEffects: () => Math.min(runs, 1) }), new RegExp(`responded with ${second}`));
  });
}
