// Wrong set-ups and failing callbacks. No request may continue unprotected.
import assert from "node:assert/strict";
import http from "node:http";
import { idempotency, keepBody } from "idemd/express";
import { both, check, echo, runCases, shared } from "./apps.js";
import { gate, mustNotRun, serve, until } from "./support.js";

/** Express treats most of these as "no error". The last two cannot be converted to a string. */
const THROWN = [undefined, null, false, 0, "", "route", "router", Symbol("s"), Object.create(null)];
const FAILURES = THROWN.flatMap((value) => [() => Promise.reject(value), () => { throw value; }]);
/** Fails in the way that the request's key selects. */
const fail = (req) => FAILURES[req.get("idempotency-key")]();

/** Serves a covered route in a router of a sub-application. Each level has a later route that answers 200. */
function serveNested(t, express, covered) {
  const later = (_req, res) => res.send("unprotected");
  const router = express.Router().post("/", covered, later).post("/", later);
  const onError = (error, _req, res, _next) => res.status(500).send(`error handler: ${error.message}`);
  return serve(t, express().use(express().use(router, later), later, onError));
}

both("a failed callback or handler reaches no later route", async (start, express, t) => {
  const passOn = (req, _res, next) => next(THROWN[req.get("idempotency-key") >> 1]);
  for (const [options, handler] of [[{ principal: fail }], [{ scope: fail }], [{}, fail], [{}, passOn]]) {
    const app = await start(mustNotRun, options);
    const post = await serveNested(t, express, app.idempotent(handler ?? echo));
    for (const key of FAILURES.keys()) check(await post({ key }), 500, /^error handler/);
    assert.equal(app.proxy.actions.join(), handler ? FAILURES.map(() => "BEGIN").join() : "");
  }
});

both("a failed resolver reaches no later route, and changes no record", async (start, express, t) => {
  const wrong = [() => {}, () => "runAgain", () => ({ action: "complete" })];
  const resolvers = [...wrong, ...FAILURES, ...FAILURES.map((respond) => () => ({ action: "complete", respond }))];
  const first = await start(() => assert.fail("died"));
  check(await first.post(), 500, /died/);
  const fingerprint = (await shared.send("IDEM", first.record(), "INSPECT"))[3];
  const begin = () => shared.send("IDEM", first.record("dead"), "BEGIN", fingerprint, "o", "600000", "HOLD", "1");
  await until(async () => String((await begin())[0]) === "abandoned");
  const app = await start(mustNotRun, { namespace: first.namespace, resolveAbandoned: () => resolvers.pop()() });
  const post = await serveNested(t, express, app.idempotent(echo));
  while (resolvers.length > 0) check(await post({ key: "dead" }), 500, /^error handler/);
  assert.deepEqual(new Set(app.proxy.actions), new Set(["BEGIN"]));
});

both("the status of a provider's error releases no key", async (start) => {
  const handler = () => Promise.reject(Object.assign(new Error("the bank answered 429"), { status: 429 }));
  const app = await start(handler, { storeStatus: (status) => status !== 429 });
  await app.post();
  assert.equal(await app.state(), "pending");
});

both("only false from storeStatus releases the key, and onOutcome changes nothing", async (start) => {
  let callback;
  const app = await start(echo, { storeStatus: () => callback(), onOutcome: () => callback() });
  for (const [key, broken] of [...FAILURES, () => {}, () => 0, async () => {}].entries()) {
    callback = broken;
    check(await app.post({ key }), 201);
    assert.equal(await app.state(String(key)), "completed");
  }
  callback = async () => false;
  check(await app.post(), 201);
  assert.equal(await app.state(), "missing");
});

both("middleware cannot start the handler twice, or after the hold", async (start) => {
  const twice = await start(echo, { inside: (_req, _res, next) => (next(), next()) });
  check(await twice.post(), 201);
  const resume = gate();
  const late = await start(echo, { inside: (_req, _res, next) => resume.then(next), holdMs: 300 });
  await until(async () => /before the hold ended/.test((await late.post()).text));
  resume.open();
  await late.idempotent.idle();
  assert.deepEqual([twice.runs, late.runs], [1, 0]);
});

both("a misplaced function or another framework is an error on the first request", async (start, express, t) => {
  const [app, other] = [await start(echo), await start(echo)];
  const hidden = other.idempotent(mustNotRun);
  const mistakes = [
    [idempotency, /at start-up/],
    [app.idempotent, /wrap the handlers/],
    [keepBody, /option of a parser/],
    [app.idempotent((...args) => hidden(...args)), /two idempotency layers/],
  ];
  for (const [middleware, text] of mistakes) check(await (await serveNested(t, express, middleware))(), 500, text);
  const covered = app.idempotent(mustNotRun);
  const [req, res] = [Object.assign(new http.IncomingMessage(), { originalUrl: "/" }), new http.ServerResponse({})];
  // These are the arguments of node:http, of a router without `originalUrl`, of Fastify and of Koa.
  for (const args of [[req, res], [new http.IncomingMessage(), res, mustNotRun], [req, { raw: res }, mustNotRun], [{ req, res }, mustNotRun]]) {
    assert.throws(() => covered(...args), /needs the req, res and next of Express/);
  }
});

runCases("mistakes");
