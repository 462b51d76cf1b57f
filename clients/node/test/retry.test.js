// The options retryForMs and waitMs. Several tests wait 10 s for the last ABORT, so all run at once.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Executor } from "idemd";
import { LIBRARIES, Server, VECTORS, internal, mustNotRun, require, startProxy, until } from "./support.js";

const server = await new Server().start();
const cases = [];
const both = (name, body) => cases.push({ name, body });
const owners = (proxy) => proxy.begins.map(([owner]) => owner);
const count = (proxy, action) => proxy.actions.filter((name) => name === action).length;

both("a lost BEGIN is repeated with the same token", async ({ executor, proxy }) => {
  const once = executor();
  proxy.faults.BEGIN = "reply";
  assert.equal(await once.runOnce("k", () => 7), 7);
  await once.idle();
  assert.deepEqual(proxy.actions, ["BEGIN", "BEGIN", "COMPLETE"]);
  assert.deepEqual(proxy.begins[1], proxy.begins[0]);
  assert.equal(proxy.begins[0].at(-1), "RETRYABLE");
});

both("by default, a single server gets one plain BEGIN", async ({ executor, proxy }) => {
  proxy.refusals.push(VECTORS.retry.repeated[0]);
  await assert.rejects(executor({ retryForMs: undefined }).runOnce("k", mustNotRun), { code: "unavailable" });
  assert.deepEqual(proxy.begins.map((words) => words.includes("RETRYABLE")), [false]);
});

both("only the listed errors are repeated", async ({ executor, proxy }) => {
  const once = executor();
  for (const error of VECTORS.retry.final) {
    proxy.refusals.push(error);
    await assert.rejects(once.runOnce("k", mustNotRun), ({ message }) => message.includes(error));
  }
  proxy.begins.length = 0;
  proxy.refusals.push(...VECTORS.retry.repeated);
  assert.equal(await once.runOnce("k", () => 7), 7);
  assert.deepEqual([proxy.begins.length, new Set(owners(proxy)).size, count(proxy, "ABORT")], [VECTORS.retry.repeated.length + 1, 1, 0]);
});

both("a refused BEGIN does not start the hold", async ({ executor, proxy }) => {
  // The pauses alone exceed the hold. Only a stalled machine needs a second call.
  await until(async () => {
    proxy.begins.length = 0;
    proxy.refusals.push(...Array(8).fill("MISCONF full"));
    await executor().runOnce(String(proxy.actions.length), () => 7, { holdMs: 1000 }).catch(() => {});
    return new Set(owners(proxy)).size === 1;
  });
});

// After a lost request, the next reply is `acquired`. After a lost reply, it is `abandoned`.
for (const fault of ["request", "reply"]) {
  both(`a token whose hold ends after a lost ${fault} is aborted and replaced`, async ({ executor, proxy }) => {
    proxy.faults.BEGIN = fault;
    proxy.refusals.push(...Array(12).fill("MISCONF full"));
    // The pauses alone exceed the hold. On a stalled machine, the second hold can end too.
    const call = executor({ holdMs: 2000, resolveAbandoned: mustNotRun }).runOnce("k", () => 7);
    await call.catch(({ message }) => assert.match(message, /hold/));
    assert.equal(proxy.actions.indexOf("ABORT"), 14);
    assert.deepEqual([owners(proxy).lastIndexOf(owners(proxy)[0]), new Set(owners(proxy)).size], [13, 2]);
  });
}

both("a BEGIN that arrives after a successful ABORT is aborted again", async ({ executor, proxy, state }) => {
  const once = executor({ abortOnError: true });
  proxy.faults.BEGIN = "request";
  await assert.rejects(once.runOnce("k", () => assert.fail("declined")), /declined/);
  assert.equal(await state(), "missing");
  assert.match(String(await proxy.deliver()), /acquired/);
  await once.idle();
  assert.deepEqual([await state(), count(proxy, "ABORT")], ["missing", 4]);
});

both("an unanswered token is aborted after another reply", async ({ executor, proxy }) => {
  const once = executor();
  await once.runOnce("k", () => 7);
  proxy.faults.BEGIN = "request";
  assert.equal(await once.runOnce("k", mustNotRun), 7);
  await until(() => count(proxy, "ABORT") > 1);
});

both("fifty duplicates with waitMs get the first result", async ({ executor, proxy }) => {
  const outcomes = [];
  const once = executor({ waitMs: 60_000, onOutcome: (outcome) => outcomes.push(outcome) });
  let runs = 0;
  const work = () => until(() => proxy.actions.length > 100).then(() => ++runs);
  assert.deepEqual(await Promise.all(Array.from({ length: 50 }, () => once.runOnce("k", work))), Array(50).fill(1));
  assert.deepEqual(outcomes.sort(), ["executed", ...Array(49).fill("replayed")]);
});

both("waitMs ends with pending, and a conflict does not wait", async ({ executor, proxy }) => {
  await assert.rejects(executor().runOnce("k", () => assert.fail("declined")), /declined/);
  await assert.rejects(executor({ waitMs: 600_000 }).runOnce("k", mustNotRun, { fingerprint: "other" }), { code: "conflict" });
  assert.equal(proxy.begins.length, 2);
  const start = performance.now();
  await assert.rejects(executor({ waitMs: 200 }).runOnce("k", mustNotRun), { code: "pending" });
  assert.ok(performance.now() - start > 190);
  assert.equal(new Set(owners(proxy)).size, proxy.begins.length);
});

both("errors about connections name the address", async ({ executor, proxy, library }) => {
  const names = (call, { host, port }) => assert.rejects(call, { code: "unavailable", message: new RegExp(`store: .*${host}:${port}`) });
  proxy.faults.BEGIN = "reply";
  await names(executor({ retryForMs: 0 }).runOnce("k", mustNotRun), proxy);
  const { host, port } = new Server();
  for (const client of [LIBRARIES[library]({ host, port }), SENTINELS[library]([{ host, port }])]) {
    await names(new Executor(client, { prefix: "p:", retryForMs: 100 }).runOnce("k", mustNotRun), { host, port });
  }
});

both("a Sentinel client retries by default", async ({ library }) => {
  const { host, port } = new Server();
  const start = performance.now();
  await assert.rejects(new Executor(SENTINELS[library]([{ host, port }]), { prefix: "p:" }).runOnce("k", mustNotRun), /no primary/);
  assert.ok(performance.now() - start > VECTORS.defaults.retry_for_cluster_ms - 10);
});

const SENTINELS = {
  ioredis: (sentinels) => LIBRARIES.ioredis({}, { name: "shop", sentinels }),
  "node-redis": (sentinelRootNodes) => require("redis").createSentinel({ name: "shop", sentinelRootNodes }),
};

describe("BEGIN", { concurrency: true }, () => {
  test("the pauses equal the shared vectors", () => {
    for (const { pauses_ms } of [VECTORS.retry, VECTORS.wait]) {
      const expected = [...pauses_ms, pauses_ms.at(-1)];
      assert.deepEqual([...expected.keys()].map(internal("timeout.js").pauseMs), expected);
    }
  });
  for (const [library, client] of Object.entries(LIBRARIES)) {
    for (const [index, { name, body }] of cases.entries()) {
      test(`${library}: ${name}`, async () => {
        const [prefix, proxy] = [`${library}:${index}:`, await startProxy(server)];
        const executor = (options) => new Executor(client(proxy), { prefix, retryForMs: 60_000, commandTimeoutMs: 60_000, ...options });
        await body({ library, proxy, executor, state: () => server.state(`${prefix}k`) });
      });
    }
  }
});
