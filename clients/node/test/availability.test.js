// Restarts and failovers. No work may run twice, and no key may stay pending.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { Executor, RedisStore } from "idemd";
import { idempotency } from "idemd/express";
import { LONG, Server, serve, until } from "./support.js";

const { restarts, freezeMs, timeoutMs, options } = LONG
  ? { restarts: 10, freezeMs: 7000, options: [] }
  : { restarts: 1, freezeMs: 1800, timeoutMs: 1500 };

/** Returns an executor call and an HTTP call. Each resolves to the value, or to undefined for "retry". */
async function startCallers(t, server, work) {
  const [store, callers] = [new RedisStore(server.url, { timeoutMs }), []];
  const once = new Executor(store, { prefix: "p:", retryForMs: 0 });
  callers.push((key) => once.runOnce(key, () => work(key)).catch(({ kind }) => assert.match(kind, /store|pending|unconfirmed/)));
  const idempotent = idempotency(store, { namespace: "n", principal: () => "p", scope: () => "s", retryForMs: 0 });
  const post = await serve(t, express().use(idempotent(async (req, res) => res.send(await work(req.get("idempotency-key"))))));
  callers.push((key) => post({ key }).then(({ status, text }) => (status === 200 ? text : assert.match(text, /503|in-progress/))));
  return callers;
}

async function restartUnderLoad(t) {
  const server = await new Server().start(options);
  const runs = [];
  const callers = await startCallers(t, server, (key) => sleep(runs.push(key) % 100, key));
  let answered = 0;
  let running = true;
  const clients = Array.from({ length: 40 }, async (_, client) => {
    for (let index = 0; running; index++, answered++) {
      const key = `${client}-${index}`;
      assert.equal(await until(async () => (await callers[client % callers.length](key)) ?? sleep(100)), key);
    }
  });
  const restartAll = async () => {
    for (const signal of Array(restarts).fill(["SIGTERM", "SIGKILL", "SIGSTOP"]).flat()) {
      const goal = answered + 40;
      await until(() => answered >= goal);
      if (signal === "SIGSTOP") {
        server.process.kill(signal);
        server.process.kill(await sleep(freezeMs, "SIGCONT"));
      } else {
        await server.stop(signal);
        await server.start(options);
      }
    }
  };
  await Promise.all([restartAll().finally(() => (running = false)), ...clients]);
  assert.deepEqual([runs.length, new Set(runs).size, await server.send("DBSIZE")], [answered, answered, answered]);
  assert.match(String(await server.send("INFO")), /idem_pending_records:0\r/);
}

async function confirmAfterLoading() {
  const server = await new Server().start();
  const once = new Executor(server.url, { prefix: "p:", confirmForMs: 10 });
  const work = async () => {
    await server.stop();
    server.startLoading();
    return 7;
  };
  await assert.rejects(once.runOnce("k", work), { kind: /unconfirmed/ });
  const info = () => server.send("INFO", "everything").then(String, String);
  await until(async () => /errorstat_LOADING:count=([2-9]|\d\d)/.test(await info()));
  await server.stop();
  await server.start();
  await once.idle();
  assert.equal(await server.state("p:k"), "completed");
}

async function failOverUnderLoad(t) {
  const nodes = [new Server(), new Server(), new Server()];
  const start = (node) => node.start(["--cluster-name", "shop", "--cluster-nodes", nodes.map(({ address }) => address).join()], { realTimeouts: true });
  await Promise.all(nodes.map(start));
  const findPrimary = async (candidates = nodes, sign = "cluster_members:3") => {
    const infos = await Promise.all(candidates.map((node) => node.send("INFO").catch(String)));
    return candidates[infos.findIndex((info) => info.includes("role:master") && info.includes(sign))];
  };
  await until(findPrimary);

  const store = new RedisStore(nodes.map(({ url }) => url), { clusterName: "shop", timeoutMs: 3000 });
  // The limits are far above the defaults, because a stalled machine must not fail the test.
  const patient = { retryForMs: 100_000, waitMs: 100_000 };
  const runs = [];
  const work = (key) => sleep(runs.push(key) % 50, key);
  const once = new Executor(store, { prefix: "p:", confirmForMs: 100_000, ...patient });
  const idempotent = idempotency(store, { namespace: "n", principal: () => "p", scope: () => "s", ...patient });
  const post = await serve(t, express().use(idempotent(async (req, res) => res.send(await work(req.get("idempotency-key"))))));
  const callers = [
    { layer: once, call: (key) => once.runOnce(key, () => work(key)) },
    { layer: idempotent, call: async (key) => (await post({ key })).text },
  ];
  let running = true;
  let slowestMs = 0;
  const answered = Array(8).fill(0);
  const loops = answered.map(async (_, index) => {
    for (const { call } = callers[index % callers.length]; running; answered[index]++) {
      const key = `${index}-${answered[index]}`;
      const began = performance.now();
      assert.deepEqual(await Promise.all([call(key), call(key)]), [key, key]);
      slowestMs = Math.max(slowestMs, performance.now() - began);
    }
  });
  const progress = (before = [...answered]) => until(() => answered.every((count, index) => count > before[index] + 1));
  const injectFaults = async () => {
    for (let round = 0; round < (LONG ? 10 : 3); round++) {
      const fault = ["SIGKILL", "SIGSTOP", "FAILOVER"][round % 3];
      await progress();
      const primary = await until(findPrimary);
      if (fault === "SIGKILL") await primary.stop();
      else if (fault === "SIGSTOP") primary.process.kill(fault);
      else await until(() => primary.send(fault).catch(({ message }) => message.startsWith("READONLY")));
      await until(() => findPrimary(nodes.filter((node) => node !== primary), ""));
      await progress();
      if (fault === "SIGKILL") await start(primary);
      else primary.process.kill("SIGCONT");
    }
  };
  await Promise.all([injectFaults(), ...loops].map((task) => task.finally(() => (running = false))));
  await Promise.all(callers.map(({ layer }) => layer.idle()));
  const total = answered.reduce((sum, count) => sum + count);
  assert.deepEqual([runs.length, new Set(runs).size], [total, total]);
  assert.match(String(await (await until(findPrimary)).send("INFO")), /idem_pending_records:0\r/);
  t.diagnostic(`${total} keys; the slowest call took ${Math.round(slowestMs)} ms`);
}

describe("availability", { concurrency: true }, () => {
  test(`40 clients and ${restarts} × SIGTERM, SIGKILL and SIGSTOP of the store`, restartUnderLoad);
  test("COMPLETE is repeated while the server loads", confirmAfterLoading);
  test("callers see no error and no second run through failovers", failOverUnderLoad);
});
