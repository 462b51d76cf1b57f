// A test for the user's whole application. It finds what the middleware cannot see from the inside. testing.d.ts documents it.
"use strict";

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { isDeepStrictEqual } = require("node:util");
const { InvalidError } = require("./lib/errors.js");
const { hasHttpMark, isRepeatable } = require("./lib/marks.js");
const { LIST, MemoryStore, REMOVE } = require("./lib/memory.js");
const validate = require("./lib/validate.js");

const DEFAULTS = { store: undefined, countEffects: undefined, ignore: [], revoke: undefined, key: undefined, replayHeader: "Idempotent-Replayed" };
const REFUSING_STATUSES = [401, 403, 404];
const OUTER_FILTER =
  "Middleware or an error handler outside idempotent(…) probably needs a value that only the handler sets, or the class of its error. " +
  "Move it inside.";
const SECOND_RUN = "the route is repeatable, but a second run of its handler";
const SEE_RECIPE = 'See "Make the work safe to repeat" in docs/guides/ask-or-repeat.md';

/** Accepts a response of `fetch` or of supertest. */
async function read(response, { ignore, replayHeader }) {
  const headers = new Headers(response.headers);
  const text = typeof response.text === "function" ? await response.text() : (response.text ?? response.body.toString("latin1"));
  const isProblem = headers.get("content-type") === "application/problem+json";
  const { detail, error } = (isProblem && parse(text, [])) || {};
  return {
    status: response.status,
    text,
    body: parse(text, ignore),
    location: headers.get("location"),
    isReplay: headers.get(replayHeader) === "true",
    // The middleware's own problem documents repeat their detail in the member `error`.
    refusal: detail === error?.message ? detail : undefined,
  };
}

function parse(text, ignore) {
  try {
    return JSON.parse(text, (name, value) => (ignore.includes(name) ? undefined : value));
  } catch {
    return text;
  }
}

const statusClass = ({ status }) => Math.floor(status / 100);
const show = ({ status, text, location }) => `${status} ${text}${location ? ` at ${location}` : ""}`;

async function assertIdempotent(send, options) {
  const settings = validate.withDefaults(options, DEFAULTS);
  const { store, countEffects, revoke, key = randomUUID() } = settings;
  if (!(store instanceof MemoryStore)) throw new InvalidError("store must be the MemoryStore that the route uses in this test");
  validate.type("countEffects", countEffects, "function");
  if (revoke !== undefined) validate.type("revoke", revoke, "function");
  const oldKeys = new Set(store[LIST]().map((record) => record.key));
  const before = await countEffects();
  const countRuns = async () => (await countEffects()) - before;

  const first = await read(await send(key), settings);
  if (first.isReplay) assert.fail("The first response is a replay. Send the key that assertIdempotent passes to your function.");
  if (first.refusal) assert.fail(`The middleware refused the first request: ${first.status} ${first.refusal}`);
  const firstRuns = await countRuns();
  if (firstRuns !== 1) assert.fail(`The first request had ${firstRuns} effects instead of 1. Its response was: ${show(first)}`);

  let retry;
  try {
    retry = await read(await send(key), settings);
  } catch (error) {
    assert.fail(`The retry got no response (${error?.message}). ${OUTER_FILTER}`);
  }
  if ((await countRuns()) !== 1) {
    assert.fail("The retry ran again. The route is probably not protected: put the effect inside idempotent(…), and send the key in its header.");
  }
  if (retry.refusal) assert.fail(`The middleware refused the retry, after the response ${show(first)}: ${retry.status} ${retry.refusal}`);
  if (retry.status !== first.status || !isDeepStrictEqual(retry.body, first.body)) {
    assert.fail(`The retry got ${show(retry)} instead of ${show(first)}. ${OUTER_FILTER} List a field that may differ in \`ignore\`.`);
  }
  if (!retry.isReplay) assert.fail(`The retry has no ${settings.replayHeader}. The route is probably not protected by idempotent(…).`);

  // The records of an executor inside the handler stay, as they do after a crash.
  const records = store[LIST]().filter((record) => !oldKeys.has(record.key) && hasHttpMark(record.owner));
  if (records.length === 0) assert.fail("The route uses another store than the one that was passed. Give both the same MemoryStore.");
  const repeatable = records.filter((record) => isRepeatable(record.owner));
  if (repeatable.length > 0) {
    for (const record of repeatable) store[REMOVE](record.key);
    const second = await read(await send(key), settings);
    if ((await countRuns()) !== 1) {
      assert.fail(`${SECOND_RUN} had another effect. Give the provider the derived id as its idempotency key, and write rows under that id. ${SEE_RECIPE}`);
    }
    // A handler may answer 200 without a Location for an existing row, and 201 for a new one.
    const hasMoved = second.location !== null && second.location !== first.location;
    if (statusClass(second) !== statusClass(first) || hasMoved || !isDeepStrictEqual(second.body, first.body)) {
      const advice = "Keep the row under the derived id, and build the response from that row.";
      assert.fail(`${SECOND_RUN} responded with ${show(second)} instead of ${show(first)}. ${advice} ${SEE_RECIPE}`);
    }
  }

  if (revoke === undefined) return;
  // Another user has another record, so only the same caller can show that a replay is authorized.
  await revoke();
  const refused = await read(await send(key), settings);
  if (refused.isReplay || !REFUSING_STATUSES.includes(refused.status) || (await countRuns()) !== 1) {
    assert.fail(`After revoke, the caller got ${show(refused)}. A replay skips an authorization inside idempotent(…), so move it outside, or into a guard.`);
  }
}

module.exports = { assertIdempotent };
