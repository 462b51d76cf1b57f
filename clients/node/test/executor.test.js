// What the conformance suite does not cover: JavaScript's values, and work that cannot be stopped.
import assert from "node:assert/strict";
import { Socket } from "node:net";
import { describe, test } from "node:test";
import v8 from "node:v8";
import { Executor, InvalidError, RedisStore, UnstorableError } from "idemd";
import { Server, gate, mustNotRun, recordWarnings, startProxy, until } from "./support.js";

const shared = await new Server().start();
const failure = new Error("declined");
const fail = () => {
  throw failure;
};
const cases = [];
/** Defines a test that has its own prefix and proxy, and with `ownServer` its own server. */
const scenario = (name, body, { ownServer } = {}) => cases.push({ name, body, ownServer });

async function setUp(prefix, server) {
  const proxy = await startProxy(server);
  const outcomes = [];
  const executor = (options) => new Executor(proxy.url, { prefix, onOutcome: (name) => outcomes.push(name), ...options });
  const abandon = async (key) => {
    const begin = () => server.send("IDEM", prefix + key, "BEGIN", "-", Buffer.from([255, 0]), "600000", "HOLD", "1");
    await until(async () => String((await begin())[0]) === "abandoned");
  };
  const state = (key) => server.state(prefix + key);
  return { prefix, server, proxy, outcomes, executor, once: executor(), abandon, state };
}

scenario("onOutcome gets each outcome, and an abandoned operation has its owner and time", async ({ once, outcomes, abandon }) => {
  await assert.rejects(once.runOnce("k", fail, { abortOnError: true }), failure);
  for (const work of [() => 7, mustNotRun]) await once.runOnce("k", work);
  await abandon("dead");
  const { owner, since } = await once.runOnce("dead", mustNotRun).catch((error) => error);
  assert.ok(owner.equals(Buffer.from([255, 0])) && Math.abs(Date.now() - since) < 600_000);
  assert.deepEqual(outcomes, ["aborted", "executed", "replayed", "abandoned"]);
});

scenario("the first call and the replay return the same value", async ({ once, executor }) => {
  const check = async (executor, key, value, expected = value) => {
    for (const work of [() => value, mustNotRun]) assert.deepEqual(await executor.runOnce(key, work), expected);
  };
  for (const value of [0, false, "", null, [], "é\0\r\n\ud800"]) await check(once, JSON.stringify(value), value);
  await check(once, "void", undefined, null);
  await check(once, "date", new Date(0), "1970-01-01T00:00:00.000Z");
  const codec = { encode: v8.serialize, decode: v8.deserialize };
  await check(executor({ codec }), "v8", [1n, new Date(0), undefined, Buffer.from([255, 0])]);
  await assert.rejects(once.runOnce("v8", mustNotRun), { kind: "undecodable" });
});

scenario("a store checks its URLs and options", async ({ server, prefix }) => {
  const { url } = server;
  const mistakes = [
    [[], {}, /empty/], ["http://a", {}, /URL 1 is not/], [[url, "redis://a/x"], { shards: true }, /URL 2 is not/], [[url, url], {}, /clusterName or shards/],
    [[url, "rediss://a"], { shards: true }, /another scheme/], [url, { shards: true, clusterName: "a" }, /either/], [url, { clusterName: "" }, /empty/],
    [url, { tls: {} }, /rediss:/], [url, { timeoutMs: 0 }, /timeoutMs/], [url, { deployment: "A".repeat(32) }, /deployment/], [url, { name: "a" }, /unknown/],
  ];
  for (const [urls, options, message] of mistakes) assert.throws(() => new RedisStore(urls, options), { kind: "invalid", message });
  await assert.rejects(new Executor(`${url}/99`, { prefix }).runOnce("k", mustNotRun), { kind: "store" });
});

scenario("invalid arguments fail before BEGIN", async ({ once, executor, proxy }) => {
  const invalid = [{ prefix: undefined }, { retentionMs: 1.5 }, { hold: 1 }, { abortOnError: "no" }, { keyRing: {} }, { allowPlaintext: true }];
  invalid.push({ retryForMs: -1 }, { retryForMs: Infinity }, { waitMs: NaN }, { waitMs: "1" }, { resolveAbandoned() {} }, { noEffectFor: [] });
  for (const options of invalid) {
    assert.throws(() => executor(options), new RegExp(Object.keys(options)[0]));
  }
  assert.throws(() => new Executor({ duplicate() {} }, { prefix: "p" }), /must be a URL/);
  for (const key of [undefined, {}, "\ud800"]) await assert.rejects(once.runOnce(key, mustNotRun), /id of the operation/);
  await assert.rejects(once.runOnce("k", mustNotRun, "fingerprint"), /options must be an object/);
  await assert.rejects(once.runOnce("k", Promise.resolve()), /work must be a function/);
  assert.deepEqual(proxy.actions, []);
});

scenario("the prefix and the key have at most 4096 bytes", async ({ executor }) => {
  const once = executor({ prefix: "long:" });
  assert.equal(await once.runOnce("k".repeat(4091), () => 7), 7);
  await assert.rejects(once.runOnce("k".repeat(4092), mustNotRun), { kind: "invalid" });
});

scenario("a call waits for work that ignores its signal, and so can report a second run", async ({ once, state }) => {
  const run = async (key, finish) => {
    const work = ({ signal }) => new Promise((resolve) => signal.addEventListener("abort", resolve)).then(finish);
    const outcome = () => once.runOnce(key, work, { holdMs: 500, renewForMs: 0, abortOnError: true }).catch((error) => error.kind);
    // On a slow machine, the hold can end before the work starts.
    let last;
    await until(async () => !["store", "pending"].includes((last = await outcome())));
    return [last, await state(key)];
  };
  const overtake = async () => {
    const resolveAbandoned = () => ({ action: "runAgain" });
    await once.runOnce("overtaken", () => "second", { resolveAbandoned }).catch(overtake);
    return "first";
  };
  const ends = await Promise.all([run("returns", () => 1), run("throws", fail), run("unstorable", () => 1n), run("overtaken", overtake)]);
  assert.deepEqual(ends, [[1, "completed"], ["hold_lost", "pending"], ["unstorable", "pending"], ["superseded", "completed"]]);
});

scenario("a resolver, a codec or work of the wrong kind stores nothing", async ({ once, executor, abandon, state }) => {
  const never = () => new Promise(() => {});
  await abandon("dead");
  await assert.rejects(once.runOnce("dead", mustNotRun, { resolveAbandoned: fail }), failure);
  for (const wrong of ["receipt", { action: "complete" }]) await assert.rejects(once.runOnce("dead", mustNotRun, { resolveAbandoned: () => wrong }), InvalidError);
  await assert.rejects(once.runOnce("generator", async function* () {}), /generator/);
  await assert.rejects(once.runOnce("function", () => mustNotRun), UnstorableError);
  const failures = [never, () => Promise.reject(), () => Promise.reject(null)];
  const codecs = [...failures.flatMap((broken) => [{ encode: broken }, { decode: broken }]), { encode: (value) => value }, { encode() {} }];
  for (const [index, broken] of codecs.entries()) {
    const codec = { encode: JSON.stringify, decode: String, ...broken };
    await assert.rejects(executor({ codec, confirmForMs: 1, retryForMs: 60_000 }).runOnce(String(index), () => ["receipt"]), UnstorableError);
    assert.equal(await state(index), "pending");
  }
  assert.deepEqual(await Promise.all(["dead", "generator", "function"].map(state)), ["pending", "missing", "pending"]);
  const promising = executor({ codec: { encode: async (value) => JSON.stringify(value), decode: async (bytes) => JSON.parse(bytes) } });
  for (const work of [() => 7, mustNotRun]) assert.equal((await promising.executeOnce("k", work)).value, 7);
});

scenario("COMPLETE outlives its caller, and an offline BEGIN is not queued", async ({ executor, server, state }) => {
  const once = executor({ confirmForMs: 50, retryForMs: 0 });
  await assert.rejects(once.runOnce("k", () => server.stop().then(() => 7)), { kind: "unconfirmed", value: 7 });
  await until(() => once.unconfirmed.operations === 1);
  await assert.rejects(once.runOnce("offline", mustNotRun), { kind: "store" });
  await server.start();
  // A call can share a connection attempt that began before the start.
  assert.equal(await until(() => once.runOnce("k", mustNotRun).catch(({ kind }) => assert.equal(kind, "store"))), 7);
  await once.idle();
  assert.deepEqual([await state("offline"), once.unconfirmed], ["missing", { operations: 0, bytes: 0 }]);
}, { ownServer: true });

scenario("COMPLETE is repeated while the server is at maxclients", async ({ server, prefix }) => {
  const once = new Executor(server.url, { prefix });
  const call = once.executeOnce("k", async () => {
    await server.send("CONFIG", "SET", "maxclients", "1");
    await server.send("CLIENT", "KILL", "TYPE", "normal");
    return 7;
  });
  const rejected = async () => Number(/rejected_connections:(\d+)/.exec(await server.send("INFO"))[1]);
  await until(async () => (await Promise.race([call, rejected()])) >= 2);
  await server.send("CONFIG", "SET", "maxclients", "10");
  assert.deepEqual(await call, { outcome: "executed", value: 7, stored: true });
}, { ownServer: true });

describe("the executor", { concurrency: 4 }, () => {
  for (const [index, { name, body, ownServer }] of cases.entries()) {
    test(name, async () => {
      await body(await setUp(`${index}:`, ownServer ? await new Server().start() : shared));
    });
  }
});

test("a failing hook does not change the outcome", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  assert.equal(await new Executor(shared.url, { prefix: "hook:", onOutcome: fail }).runOnce("k", () => 1), 1);
  assert.equal(warn.mock.callCount(), 1);
});

test("after a silence, BEGIN opens a new connection, and COMPLETE keeps the old one", async (t) => {
  const once = new Executor(shared.url, { prefix: "silent:" });
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  const { mock } = t.mock.method(Socket.prototype, "connect");
  const counts = [];
  for (const [key, [beforeMs, workMs]] of [[0, 0], [5000, 0], [5001, 0], [0, 5001], [0, 0]].entries()) {
    now += beforeMs;
    await once.runOnce(String(key), () => (now += workMs));
    counts.push(mock.callCount());
  }
  assert.deepEqual(counts, [1, 1, 2, 2, 2]);
});

test("concurrent calls share one write, and keep their order", async (t) => {
  const once = new Executor(shared.url, { prefix: "joined:" });
  await once.runOnce("connect", () => 0);
  const methods = ["_write", "_writev"].map((name) => t.mock.method(Socket.prototype, name));
  const countWrites = () => methods.flatMap(({ mock }) => mock.calls).filter((call) => call.this.remotePort === shared.port).length;
  const keys = Array.from({ length: 50 }, (_, index) => String(index));
  const started = [];
  const [writes] = await Promise.all(keys.map((key) => once.runOnce(key, () => (started.push(key), countWrites()))));
  assert.deepEqual([writes, started], [1, keys]);
});

for (const [count, bytes] of [[1024, 1], [16, 4 * 1024 * 1024]]) {
  test(`${count} waiting results of ${bytes} bytes make calls fail until the deadline`, async (t) => {
    const server = await new Server().start();
    const codec = { encode: () => Buffer.alloc(bytes), decode: () => 0 };
    const once = new Executor(new RedisStore(server.url, { timeoutMs: 60_000 }), { prefix: "p", codec, confirmForMs: 1, retryForMs: 0 });
    const warnings = recordWarnings(t);
    const stopped = gate();
    let started = 0;
    const work = () => (++started === count && stopped.open(server.stop()), stopped);
    await Promise.allSettled(Array.from({ length: count }, (_, index) => once.runOnce(String(index), work)));
    await until(() => once.unconfirmed.operations === count);
    await assert.rejects(once.runOnce("next", mustNotRun), /too many operations/);
    const tomorrow = performance.now() + 86_400_000;
    performance.now = () => tomorrow;
    t.after(() => delete performance.now);
    await once.idle();
    assert.equal(warnings().match(/dropped/g).length, count);
    await assert.rejects(once.runOnce("next", mustNotRun), /ECONNREFUSED/);
  });
}
