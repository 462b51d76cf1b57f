// An address is not an identity: other deployments at known addresses, and host names.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { createServer } from "node:tls";
import { RedisStore } from "idemd";
import { executor, sharded, shards, startPair } from "./deployments.js";
import { Server, mustNotRun, startProxy, until } from "./support.js";

const at = ({ host, port }) => ({ host, port });
const idOf = (node) => until(() => node.send("DEPLOYMENT").then(String, () => {}));
const gotIdem = async (node) => /cmdstat_idem[|:]/.test(await node.send("INFO", "commandstats"));
const untilRefused = (once, pattern) => until(() => once.runOnce("k", mustNotRun).catch(({ kind, message }) => kind === "store" && pattern.test(message)));

async function startCluster() {
  const nodes = [new Server(), new Server(), new Server()];
  await Promise.all(nodes.map((node) => node.start(["--cluster-nodes", nodes.map(({ address }) => address).join()])));
  return until(async () => {
    const infos = await Promise.all(nodes.map((node) => node.send("INFO").catch(String)));
    const primary = nodes[infos.findIndex((info) => info.includes("role:master") && info.includes("cluster_members:3"))];
    return primary && { nodes, primary };
  });
}

const [home, cluster, foreignCluster] = await Promise.all([new Server().start(), startCluster(), startCluster()]);

describe("the deployment id", { concurrency: 3 }, () => {
  test("a server without the command is accepted only without a pinned id", async () => {
    const proxy = await startProxy(home);
    const once = executor(proxy.url, { retryForMs: 0 });
    proxy.hidesDeployment = true;
    assert.equal(await once.runOnce("k", () => 1), 1);
    await once.idle();
    proxy.hidesDeployment = false;
    assert.equal(await once.runOnce("k", mustNotRun), 1);
    await once.idle();
    proxy.hidesDeployment = true;
    await assert.rejects(once.runOnce("k", mustNotRun), /has no deployment id/);
  });

  test("a node of another deployment does not hide the others, and is not asked for the primary", async () => {
    const options = { clusterName: "idem", deployment: await idOf(cluster.primary) };
    const open = (...nodes) => new RedisStore(nodes.map(({ url }) => url), options);
    assert.equal(await executor(open(foreignCluster.primary, ...cluster.nodes)).runOnce("k", () => 1), 1);
    await untilRefused(executor(open(foreignCluster.primary), { retryForMs: 0 }), /belongs to the deployment \w+, not to \w+; check the address/);
    assert.doesNotMatch(String(await foreignCluster.primary.send("INFO", "commandstats")), /cmdstat_(idem|sentinel)/);
  });

  test("a drained shard's address passes to another deployment", async (t) => {
    const [kept, drained] = await startPair(t);
    const once = executor(sharded(drained));
    const keys = Array.from({ length: 20 }, (_, index) => String(index));
    for (const key of keys) await once.runOnce(key, () => key);
    await shards("rebalance", kept, "--drain", drained);
    await shards("remove", kept, drained);
    await drained.stop();
    const stranger = await Object.assign(new Server(), { port: drained.port, address: drained.address }).start(["--shard", "yes"]);
    await shards("create", stranger);
    for (const key of keys) assert.equal(await once.runOnce(key, mustNotRun), key);
    await untilRefused(executor(sharded(drained, { deployment: await idOf(kept) }), { retryForMs: 0 }), /belongs to the deployment/);
    assert.equal(await gotIdem(stranger), false);
  });

  test("a wildcard certificate covers a host name with a trailing dot", async () => {
    const dir = mkdtempSync(join(tmpdir(), "names-"));
    const [key, cert] = [join(dir, "key"), join(dir, "cert")];
    const subject = ["-subj", "/CN=node", "-addext", "subjectAltName=DNS:*.idem.test"];
    execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", cert, ...subject], { stdio: "pipe", timeout: 60_000 });
    const lookup = (_name, { all }, done) => setImmediate(done, null, all ? [{ address: home.host, family: 4 }] : home.host, 4);
    const tls = { ca: readFileSync(cert), lookup };
    const listener = createServer({ key: readFileSync(key), cert: tls.ca }, (socket) => {
      socket.unref().on("error", () => {}).pipe(net.connect(at(home)).unref().on("error", () => {})).pipe(socket);
    });
    await new Promise((resolve) => listener.listen(0, home.host, resolve).unref());
    const run = (host) => executor(new RedisStore(`rediss://${host}:${listener.address().port}`, { tls }), { retryForMs: 0 }).runOnce("named", () => 1);
    assert.equal(await run("a.idem.test."), 1);
    await assert.rejects(run("a.other.test"), /certificate/);
  });
});
