// Restarts and failovers. No work may run twice, and no key may stay pending.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { Executor } from "idemd";
import { idempotency } from "idemd/express";
import { LIBRARIES, LONG, NO_HANDSHAKE, Server, mustNotRun, require, serve, until } from "./support.js";

const { restarts, freezeMs, commandTimeoutMs, options } = LONG
  ? { restarts: 10, freezeMs: 7000, options: [] }
  : { restarts: 1, freezeMs: 1800, commandTimeoutMs: 1500 };

/** Returns an executor call and an HTTP call per library. Each resolves to the value, or to undefined for "retry". */
async function startCallers(t, server, work) {
  const callers = [];
  for (const client of Object.values(LIBRARIES)) {
    const once = new Executor(client(server), { prefix: "p:", commandTimeoutMs });
    callers.push((key) => once.runOnce(key, () => work(key)).catch(({ code }) => assert.match(code, /unavailable|pending|unsettled/)));
    const idempotent = idempotency(client(server), { namespace: "n", principal: () => "p", scope: () => "s", commandTimeoutMs });
    const post = await serve(t, express().use(idempotent(async (req, res) => res.send(await work(req.get("idempotency-key"))))));
    callers.push((key) => post({ key }).then(({ status, text }) => (status === 200 ? text : assert.match(text, /503|in-progress/))));
  }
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

/** ioredis waits for the end of a load before it sends commands, unless its ready check is off. */
async function settleAfterLoading(client, options) {
  const server = await new Server(NO_HANDSHAKE).start();
  const once = new Executor(client(server, options), { prefix: "p:", settleForMs: 10 });
  const work = async () => {
    await server.stop();
    server.startLoading();
    return 7;
  };
  await assert.rejects(once.runOnce("k", work), { code: /unsettled/ });
  const info = () => server.send("INFO", "everything").then(String, String);
  const isWaiting = client === LIBRARIES.ioredis && !options;
  await until(async () => (isWaiting ? /connected_clients:[2-9]/ : /cmdstat_idem.*rejected_calls=[2-9]/).test(await info()));
  await server.stop();
  await server.start();
  await once.idle();
  assert.equal(await server.state("p:k"), "completed");
}

async function failOver() {
  const nodes = [new Server(), new Server(), new Server()];
  const start = (node) => node.start(["--cluster-name", "shop", "--cluster-nodes", nodes.map(({ address }) => address).join()]);
  await Promise.all(nodes.map(start));
  const sentinels = nodes.map(({ host, port }) => ({ host, port }));
  const sentinelClientOptions = { pingInterval: 500, socket: { connectTimeout: 1000, socketTimeout: 1000 } };
  const [outer, inner] = [
    LIBRARIES.ioredis({}, { name: "shop", sentinels }),
    require("redis").createSentinel({ name: "shop", sentinelRootNodes: sentinels, sentinelClientOptions }),
  ].map((client, index) => new Executor(client, { prefix: `${index}:`, settleForMs: 60_000 }));
  const run = (once, key, work) => until(() => once.runOnce(key, work).catch(({ code }) => assert.match(code, /unavailable|pending/)));
  const findPrimary = async () => {
    const infos = await Promise.all(nodes.map((node) => node.send("INFO").catch(String)));
    return nodes[infos.findIndex((info) => info.includes("role:master") && info.includes("cluster_members:3"))];
  };

  for (const fault of LONG ? ["FAILOVER", "SIGSTOP", "SIGKILL"] : ["FAILOVER", "SIGKILL"]) {
    let primary = await until(findPrimary);
    const work = async () => {
      primary = await until(findPrimary);
      if (fault !== "FAILOVER") return primary.process.kill(fault) && fault;
      await until(() => primary.send(fault).catch(() => false));
      return until(async () => (await until(findPrimary)) !== primary && fault);
    };
    // Both libraries hold an acquired operation when the primary changes.
    await run(outer, fault, () => run(inner, fault, work));
    for (const once of [outer, inner]) assert.equal(await run(once, fault, mustNotRun), fault);
    primary.process.kill("SIGCONT");
  }
  await Promise.all([outer.idle(), inner.idle()]);
}

describe("availability", { concurrency: true }, () => {
  test(`40 clients and ${restarts} × SIGTERM, SIGKILL and SIGSTOP of the store`, restartUnderLoad);
  for (const [name, client] of Object.entries(LIBRARIES)) {
    test(`${name} repeats COMPLETE while the server loads`, () => settleAfterLoading(client));
    test(`${name} without a handshake repeats COMPLETE after LOADING`, () => settleAfterLoading(client, NO_HANDSHAKE));
  }
  test("COMPLETE follows the primary of a cluster through Sentinel", failOver);
});
