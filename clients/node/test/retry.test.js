// The parts of retryForMs that the conformance suite does not cover. One test takes 15 s, so all run at once.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Executor, MemoryStore, RedisStore } from "idemd";
import { Server, VECTORS, internal, mustNotRun, recordWarnings, startProxy, until } from "./support.js";

const server = await new Server().start();
const count = (proxy, action) => proxy.actions.filter((name) => name === action).length;

const patient = ({ url }, options) => new Executor(new RedisStore(url, { timeoutMs: 60_000 }), { prefix: "p:", ...options });
const cluster = ({ url }) => new RedisStore([url], { clusterName: "shop" });

describe("BEGIN", { concurrency: true }, () => {
  test("the pauses equal the shared vectors", () => {
    for (const { pauses_ms } of [VECTORS.retry, VECTORS.wait]) {
      const expected = [...pauses_ms, pauses_ms.at(-1)];
      assert.deepEqual([...expected.keys()].map(internal("timeout.js").pauseMs), expected);
    }
  });

  test("an unanswered token is aborted after another reply", async () => {
    const proxy = await startProxy(server);
    const once = patient(proxy, { retryForMs: 60_000 });
    await once.runOnce("k", () => 7);
    proxy.faults.BEGIN = "request";
    assert.equal(await once.runOnce("k", mustNotRun), 7);
    await until(() => count(proxy, "ABORT") > 1);
  });

  test("errors about connections name the address", async () => {
    const names = (once, { host, port }) => assert.rejects(once.runOnce("lost", mustNotRun), { kind: "store", message: new RegExp(`store: .*${host}:${port}`) });
    const [proxy, stopped] = [await startProxy(server), new Server()];
    proxy.faults.BEGIN = "reply";
    await names(patient(proxy, { retryForMs: 0 }), proxy);
    for (const store of [stopped.url, cluster(stopped)]) await names(new Executor(store, { prefix: "p:", retryForMs: 100 }), stopped);
  });

  test("a server and a cluster get the same time by default", async () => {
    const waits = [new Server().url, cluster(new Server())].map(async (store) => {
      const start = performance.now();
      await assert.rejects(new Executor(store, { prefix: "p:" }).runOnce("k", mustNotRun), { kind: "store" });
      assert.ok(performance.now() - start > VECTORS.defaults.retry_for_ms - 10);
    });
    await Promise.all(waits);
  });

  test("each outage logs one warning, even while other keys are answered", async (t) => {
    const warnings = recordWarnings(t);
    const store = new MemoryStore();
    const send = store.send.bind(store);
    const once = new Executor(store, { prefix: "p:", retryForMs: 60_000 });
    for (const outage of [1, 2]) {
      let failures = 0;
      store.send = (command) => (String(command[1]).includes("down") && ++failures ? Promise.reject(new Error("one shard is down")) : send(command));
      const calls = [];
      for (let index = 0; index < 10; index++) {
        calls.push(once.runOnce(`down-${outage}-${index}`, () => 1));
        await until(() => failures > index);
        await once.runOnce(`up-${outage}-${index}`, () => 1);
      }
      store.send = send;
      await Promise.all(calls);
      assert.equal(warnings().match(/unavailable.*one shard is down/g).length, outage);
    }
  });
});
