// An address is not an identity: other deployments at known addresses, swapped shards, and host names.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { createServer } from "node:tls";
import express from "express";
import { idempotency } from "idemd/express";
import { CLUSTERS, executor, shards, startPair, startShard } from "./deployments.js";
import { LIBRARIES, Server, mustNotRun, nextWarning, require, serve, startProxy, until } from "./support.js";

const SENTINELS = {
  ioredis: (sentinels, { tls, natMap } = {}) =>
    LIBRARIES.ioredis({}, { name: "idem", sentinels, natMap, tls, sentinelTLS: tls, enableTLSForSentinelMode: true }),
  "node-redis": (sentinelRootNodes, { tls, natMap } = {}) => {
    // For maintenance notifications, node-redis resolves the host name without `lookup`.
    const options = () => ({ maintNotifications: "disabled", socket: tls && { tls: true, ...tls } });
    return require("redis").createSentinel({ name: "idem", sentinelRootNodes, nodeAddressMap: natMap, nodeClientOptions: options(), sentinelClientOptions: options() });
  },
};
const at = ({ host, port }) => ({ host, port });
const idOf = (node) => until(() => node.send("DEPLOYMENT").then(String, () => {}));
const gotIdem = async (node) => /cmdstat_idem[|:]/.test(await node.send("INFO", "commandstats"));
/** The first call after a cut can still find the old connection. */
const untilRefused = (once, pattern) => until(() => once.runOnce("k", mustNotRun).then(() => false, ({ code, message }) => code === "unavailable" && pattern.test(message)));

async function startCluster() {
  const nodes = [new Server(), new Server(), new Server()];
  // A busy machine must not move the primary.
  const patient = ["--member-timeout-ms", "50000", "--failover-timeout-ms", "60000"];
  await Promise.all(nodes.map((node) => node.start(["--cluster-nodes", nodes.map(({ address }) => address).join(), ...patient])));
  return until(async () => {
    const infos = await Promise.all(nodes.map((node) => node.send("INFO").catch(String)));
    const primary = nodes[infos.findIndex((info) => info.includes("role:master") && info.includes("cluster_members:3"))];
    return primary && { nodes, primary };
  });
}

/** The client reaches `home` through `proxy`, whose address then passes to `foreign` for a while. */
async function checkTakeover(createClient, proxy, home, foreign) {
  const [ours, theirs] = [await idOf(home), await idOf(foreign)];
  const refusal = new RegExp(`:\\d+ belongs to the deployment ${theirs}, not to ${ours}; check the address, or after a restore, restart`);
  const once = executor(createClient(), { prefix: `${proxy.port}:`, retryForMs: 0, settleForMs: 1 });
  // node-redis also asks a sentinel through the proxy, and the foreign node then names itself.
  const warned = nextWarning(new RegExp(`COMPLETE failed: .*:(${proxy.port}|${home.port}|${foreign.port}) belongs to`));
  const work = async () => {
    proxy.target = foreign;
    proxy.cut();
    return 7;
  };
  await until(() => once.runOnce("k", work).catch(({ code }) => code === "unsettled"));
  await Promise.all([warned, untilRefused(once, refusal)]);
  await untilRefused(executor(createClient(), { deployment: ours, retryForMs: 0 }), refusal);
  proxy.target = home;
  await once.idle();
  // This executor does not retry, and a busy machine can exceed the second that a sentinel has for a connect.
  const replay = await until(() => once.runOnce("k", mustNotRun).catch((error) => assert.equal(error.code, "unavailable")));
  assert.deepEqual([replay, await gotIdem(foreign)], [7, false]);
}

const [home, foreign, cluster, foreignCluster] = await Promise.all([new Server().start(), new Server().start(), startCluster(), startCluster()]);

describe("the deployment id", { concurrency: 3 }, () => {
  test("the option is checked, and the middleware has it too", async (t) => {
    for (const deployment of ["", "A".repeat(32), "0".repeat(31), 1, null]) assert.throws(() => executor(LIBRARIES.ioredis(home), { deployment }), /deployment must be 32/);
    const options = { namespace: "n", principal: () => "p", scope: () => "s", deployment: await idOf(home) };
    const post = await serve(t, express().use(idempotency(LIBRARIES.ioredis(foreign), options)(mustNotRun)));
    assert.deepEqual([(await post()).status, await gotIdem(foreign)], [503, false]);
  });

  for (const [library, client] of Object.entries(LIBRARIES)) {
    test(`${library}: a server without the command is accepted only without a pinned id`, async () => {
      const proxy = await startProxy(home);
      const once = executor(client(proxy), { retryForMs: 0 });
      proxy.hidesDeployment = true;
      assert.equal(await once.runOnce("k", () => 1), 1);
      await once.idle();
      proxy.hidesDeployment = false;
      assert.equal(await once.runOnce("k", mustNotRun), 1);
      await once.idle();
      proxy.hidesDeployment = true;
      await assert.rejects(once.runOnce("k", mustNotRun), /has no deployment id/);
    });

    test(`${library}: a primary's address passes to another deployment`, async () => {
      const proxy = await startProxy(cluster.primary);
      const natMap = { [cluster.primary.address]: at(proxy) };
      await checkTakeover(() => SENTINELS[library](cluster.nodes.map(at), { natMap }), proxy, cluster.primary, foreignCluster.primary);
    });

    test(`${library}: a sentinel of another deployment does not hide the others`, async () => {
      const sentinels = [foreignCluster.primary, ...cluster.nodes].map(at);
      const once = executor(SENTINELS[library](sentinels), { deployment: await idOf(cluster.primary) });
      assert.deepEqual([await once.runOnce(library, () => 1), await gotIdem(foreignCluster.primary)], [1, false]);
      await once.idle();
    });

    test(`${library}: a drained shard's address passes to another deployment`, async (t) => {
      const [[kept, drained], [stranger]] = await Promise.all([startPair(t), startShard(t, 1)]);
      await shards("create", stranger);
      const proxy = await startProxy(drained);
      const once = executor(CLUSTERS[library](proxy, { natMap: { [drained.address]: at(proxy) } }));
      const keys = Array.from({ length: 20 }, (_, index) => String(index));
      for (const key of keys) await once.runOnce(key, () => key);
      await once.idle();
      await shards("rebalance", kept, "--drain", drained);
      await shards("remove", kept, drained);
      proxy.target = stranger;
      for (const key of keys) assert.equal(await once.runOnce(key, mustNotRun), key);
      const configured = executor(CLUSTERS[library](proxy), { deployment: await idOf(kept), retryForMs: 0 });
      await untilRefused(configured, /belongs to the deployment.*no node has sent a slot map/);
      assert.equal(await gotIdem(stranger), false);
    });

    test(`${library}: a connection that leads to the wrong shard is replaced at once`, async (t) => {
      const pair = await startPair(t);
      const proxies = await Promise.all([pair[1], pair[0]].map(startProxy));
      const natMap = Object.fromEntries(pair.map(({ address }, index) => [address, at(proxies[index])]));
      const once = executor(CLUSTERS[library](pair[0], { natMap }), { retryForMs: 0 });
      for (const key of ["{a}", "{b}"]) await until(() => once.runOnce(key, mustNotRun).catch(({ message }) => /MOVED/.test(message)));
      for (const [index, proxy] of proxies.entries()) proxy.target = pair[index];
      for (const key of ["{a}", "{b}"]) assert.equal(await once.runOnce(key, () => 1), 1);
    });
  }

  test("a wildcard certificate covers a host name with a trailing dot", async (t) => {
    const dir = mkdtempSync(join(tmpdir(), "names-"));
    const [key, cert] = [join(dir, "key"), join(dir, "cert")];
    const subject = ["-subj", "/CN=node", "-addext", "subjectAltName=DNS:*.idem.test"];
    execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", cert, ...subject], { stdio: "pipe" });
    const [shard] = await startShard(t, 1);
    await shards("create", shard);
    const lookup = (_name, { all }, done) => setImmediate(done, null, all ? [{ address: home.host, family: 4 }] : home.host, 4);
    const tls = { ca: readFileSync(cert), lookup };
    // The nodes themselves cannot resolve these names, so an address map announces them, and the test terminates TLS.
    async function announce(node) {
      const listener = createServer({ key: readFileSync(key), cert: tls.ca }, (socket) => {
        socket.unref().on("error", () => {}).pipe(net.connect(at(node)).unref().on("error", () => {})).pipe(socket);
      });
      await new Promise((resolve) => listener.listen(0, home.host, resolve).unref());
      const named = { host: "a.idem.test.", port: listener.address().port };
      return [named, { tls, natMap: () => ({ ...named }) }];
    }
    for (const library of Object.keys(LIBRARIES)) {
      const [named, options] = await announce(cluster.primary);
      for (const client of [SENTINELS[library]([named], options), CLUSTERS[library](...(await announce(shard)))]) {
        const once = executor(client);
        assert.equal(await once.runOnce("named", () => 1), 1);
        await once.idle();
      }
    }
  });
});
