// The parts of retryForMs that the conformance suite does not cover. Some tests take 15 s, so all run at once.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Executor } from "idemd";
import { LIBRARIES, Server, VECTORS, internal, mustNotRun, require, startProxy, until } from "./support.js";

const server = await new Server().start();
const cases = [];
const both = (name, body) => cases.push({ name, body });
const count = (proxy, action) => proxy.actions.filter((name) => name === action).length;

both("an unanswered token is aborted after another reply", async ({ executor, proxy }) => {
  const once = executor();
  await once.runOnce("k", () => 7);
  proxy.faults.BEGIN = "request";
  assert.equal(await once.runOnce("k", mustNotRun), 7);
  await until(() => count(proxy, "ABORT") > 1);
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
        await body({ library, proxy, executor });
      });
    }
  }
});
