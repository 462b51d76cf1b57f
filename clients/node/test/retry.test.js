// The parts of retryForMs that the conformance suite does not cover. Some tests take 15 s, so all run at once.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Executor, RedisStore } from "idemd";
import { Server, VECTORS, internal, mustNotRun, startProxy, until } from "./support.js";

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
    await names(patient(proxy), proxy);
    for (const store of [stopped.url, cluster(stopped)]) await names(new Executor(store, { prefix: "p:", retryForMs: 100 }), stopped);
  });

  test("a cluster's store retries by default", async () => {
    const start = performance.now();
    await assert.rejects(new Executor(cluster(new Server()), { prefix: "p:" }).runOnce("k", mustNotRun), /no primary/);
    assert.ok(performance.now() - start > VECTORS.defaults.retry_for_cluster_ms - 10);
  });
});
