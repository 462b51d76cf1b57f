// Shards: routing, moves and failovers.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import express from "express";
import { idempotency } from "idemd/express";
import { PATIENT, executor, sharded, shards, startPair, startShard } from "./deployments.js";
import { Server, serve, treePath, until } from "./support.js";

async function growAndDrainUnderLoad(t) {
  const [home, [second], [third]] = await Promise.all([3, 1, 1].map((size) => startShard(t, size, { realTimeouts: true })));
  const findPrimary = async (sign = "") => {
    const infos = await Promise.all(home.map((node) => node.send("INFO").catch(String)));
    return home[infos.findIndex((info) => info.includes("role:master") && info.includes(sign))];
  };
  await until(() => findPrimary("cluster_members:3"));
  await shards("create", home[0]);
  const runs = [];
  const work = (key) => sleep(runs.push(key) % 50, key);
  const callers = [];
  const once = executor(sharded(home[0]));
  const idempotent = idempotency(sharded(home[0]), { namespace: "n", principal: () => "p", scope: () => "s", ...PATIENT });
  const post = await serve(t, express().use(idempotent(async (req, res) => res.send(await work(req.get("idempotency-key"))))));
  callers.push((key) => once.runOnce(key, () => work(key)));
  callers.push(async (key) => (await post({ key })).text);
  let running = true;
  const answered = Array(8).fill(0);
  const loops = answered.map(async (_, index) => {
    for (const call = callers[index % callers.length]; running; answered[index]++) {
      const key = `${index}-${answered[index]}`;
      assert.deepEqual(await Promise.all([call(key), call(key)]), [key, key]);
    }
  });
  const progress = (before = [...answered]) => until(() => answered.every((count, index) => count > before[index] + 4));
  const operate = async () => {
    await progress();
    for (const node of [second, third]) await shards("add", node, "--to", home[0]);
    await shards("rebalance", home[0]);
    await progress();
    assert.ok((await second.send("DBSIZE")) > 0 && (await third.send("DBSIZE")) > 0);
    const victim = await until(() => findPrimary("cluster_members:3"));
    await victim.stop();
    await shards("rebalance", second, "--drain", second, "--drain", third);
    await progress();
  };
  await Promise.all([operate(), ...loops].map((task) => task.finally(() => (running = false))));
  const [total, primary] = [answered.reduce((sum, count) => sum + count), await until(findPrimary)];
  assert.deepEqual([runs.length, new Set(runs).size, await primary.send("DBSIZE")], [total, total, total]);
  assert.match(String(await primary.send("INFO")), /idem_pending_records:0\r/);
}

describe("shards", { concurrency: 3 }, () => {
  test("callers see no error and no second run through growth, a failover and a drain", growAndDrainUnderLoad);

  test("no command is redirected, and a frozen shard delays only its own keys", async (t) => {
    const pair = await startPair(t);
    const once = executor(sharded(pair[0]));
    for (let index = 0; index < 20; index++) assert.equal(await once.runOnce(Buffer.from([200, index]), () => 1), 1);
    for (const key of ["{}{a}", "}{a}", "{a", "{{a}}", "{b}{a}"]) assert.equal(await once.runOnce(key, () => 1), 1);
    for (const node of pair) assert.doesNotMatch(String(await node.send("INFO", "errorstats")), /MOVED/);
    pair[0].process.kill("SIGSTOP");
    const delayed = once.runOnce("{b}", () => 2);
    assert.equal(await once.runOnce("{a}", () => 3), 3);
    pair[0].process.kill("SIGCONT");
    assert.equal(await delayed, 2);
  });

  test("COMPLETE reaches the new owner", async (t) => {
    const [source, target] = await startPair(t);
    // The first executor gets MOVED. The second finds its node stopped.
    const [redirected, refused] = [executor(sharded(source)), executor(sharded(source))];
    const outer = await refused.executeOnce("{b}1", async () => {
      const inner = await redirected.executeOnce("{b}2", () => shards("rebalance", target, "--drain", source).then(() => 2));
      assert.deepEqual(inner, { outcome: "executed", value: 2, stored: true });
      return source.stop().then(() => 1);
    });
    assert.deepEqual(outer, { outcome: "executed", value: 1, stored: true });
    assert.deepEqual([await target.state("p:{b}1"), await target.state("p:{b}2")], ["completed", "completed"]);
  });

  test("the login and the TLS options apply to each node", async (t) => {
    const [node, dir] = [new Server({ username: "tester", password: "tester" }), mkdtempSync(join(tmpdir(), "site-"))];
    const [secure, ca, password] = [{ host: node.host, port: node.port + 1000 }, join(dir, "ca.crt"), join(dir, "password")];
    execFileSync(treePath("testsuite/clients/make-site"), [dir, node.host], { stdio: "pipe", timeout: 60_000 });
    await node.start(["--shard", "yes", "--config", join(dir, "idemd.toml"), "--tls-port", secure.port]);
    t.after(() => node.stop());
    writeFileSync(password, "tester");
    await shards("create", `${secure.host}:${secure.port}`, "--user", "tester", "--password-file", password, "--tls", "--cacert", ca);
    await node.send("ACL", "SETUSER", "app", "on", ">secret", "~p:*", "+idem", "+cluster|slots");
    const url = `rediss://app@${secure.host}:${secure.port}`;
    const run = (password) => executor(sharded({ url }, { password, tls: { ca: readFileSync(ca) } })).runOnce("k", () => 1);
    assert.equal(await run("secret"), 1);
    await assert.rejects(run("wrong-secret"), (error) => /WRONGPASS/.test(error.message) && !/secret/.test(inspect(error, { depth: null })));
  });
});
