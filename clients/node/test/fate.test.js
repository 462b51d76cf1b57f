// The fate of a response, and the warning for one that stays pending.
import assert from "node:assert/strict";
import { test } from "node:test";
import express from "express";
import createError from "http-errors";
import { MemoryStore, NoEffect } from "idemd";
import { idempotency } from "idemd/express";
import { internal, recordWarnings, serve } from "./support.js";

const { fateOf } = internal("http/fate.js");

const ATTEMPTS = [{}, { isRepeatable: true }, { isRepeatable: true, isTakeover: true }];
/** Each row has the statuses, what else is known, and the fate in each of ATTEMPTS. */
const TABLE = [
  [[undefined, 200, 423, 503], { hasNoEffect: true }, "abort abort pending"],
  [[undefined], {}, "pending pending pending"],
  [[undefined, 200, 303, 408, 429, 500, 503], { isThrown: true }, "pending pending pending"],
  [[408, 429, 500, 503], {}, "complete pending pending"],
  [[400, 401, 403, 409, 499], {}, "complete complete pending"],
  [[400, 401, 403, 409, 499], { isThrown: true }, "complete complete pending"],
  [[200, 299, 402], {}, "complete complete complete"],
  [[302, 303, 399], {}, "complete complete pending"],
  [[408, 429, 500, 503], { isLate: true }, "pending pending pending"],
  [[503], { isLate: true, hasNoEffect: true }, "pending pending pending"],
  [[400, 403, 499], { isLate: true, isThrown: true }, "pending pending pending"],
  [[402], { isLate: true, isThrown: true }, "complete complete complete"],
  [[200, 402], { isLate: true }, "complete complete complete"],
  [[402], { isThrown: true }, "complete complete complete"],
];

test("the fate of a response follows the table", () => {
  for (const [statuses, facts, fates] of TABLE) {
    for (const status of statuses) {
      assert.equal(ATTEMPTS.map((attempt) => fateOf({ status, ...facts, ...attempt })).join(" "), fates, `${status} ${Object.keys(facts)}`);
    }
  }
});

const respond = (status) => (res) => res.status(status).send("inner");
const raise = (error) => () => Promise.reject(error);
/** Each row has the end of a takeover, its status, and whether the client gets a 409 instead. */
const TAKEOVERS = [
  ...[400, 403, 409, 423, 499].map((status) => [respond(status), status, true]),
  ...[302, 401, 402, 408, 429, 500].map((status) => [respond(status), status, false]),
  [(res) => res.status(422).write("x".repeat(70_000)), 422, true],
  [raise(createError(400)), 400, true],
  [raise(createError(402, { expose: false })), 402, true],
  [raise(new NoEffect("refused", { cause: createError(404) })), 404, true],
  [raise(createError(401)), 401, false],
  // Only the application's error handler knows the status of this error.
  [raise(Object.assign(new Error("inner"), { status: 400 })), 400, false],
];

test("a refusal that a takeover does not store becomes the 409 of a pending request", async (t) => {
  const warnings = recordWarnings(t);
  for (const [end, status, isReplaced] of TAKEOVERS) {
    const store = new MemoryStore();
    const options = { namespace: "n", principal: () => "ada", scope: "s", repeatable: true, storeStatus: (status) => status !== 423 };
    const runs = [raise(new Error("crash")), end];
    const route = idempotency(store, options)((_req, res) => runs.shift()(res.set("x-inner", "1")));
    const post = await serve(t, express().post("/", route, (error, _req, res, _next) => res.sendStatus(error.status ?? 500)));
    await post();
    const pending = await post();
    store.advance(120_000);
    const response = await post();
    if (isReplaced) {
      assert.deepEqual(response, { ...pending, headers: { ...pending.headers, date: response.headers.date } });
      assert.match(warnings(), new RegExp(`The handler responded with ${status}, so the record stays pending.$`));
    } else {
      assert.deepEqual([response.status, response.headers["x-inner"]], [status, "1"]);
    }
  }
});

test("a warning has the route's pattern and no secret, and counts the dropped ones", async (t) => {
  const warnings = recordWarnings(t);
  // With a fraction, rounding could leave the step below a little short of one second.
  let now = Math.ceil(performance.now());
  t.mock.method(performance, "now", () => now);
  const idempotent = idempotency(new MemoryStore(), { namespace: "n", principal: () => "secret", scope: () => "secret" });
  const router = express.Router().post("/orders/:id", idempotent(() => Promise.reject(new Error("secret"))));
  const post = await serve(t, express().set("env", "test").use("/:tenant", router));
  for (let number = 0; number <= 12; number++) {
    if (number === 12) now += 1000;
    await post({ path: "/secret/orders/secret", key: `secret-${number}` });
  }
  const line = "idemd: route /:tenant/orders/:id, key KEY: The handler failed, so the record stays pending.";
  const lines = warnings().replaceAll(/idem:http:v1:\{\w{64}\}/g, "KEY").split("\n").filter((text) => text.startsWith("idemd"));
  assert.deepEqual(lines, [...Array(10).fill(line), `${line} (2 earlier warnings were dropped)`]);
});
