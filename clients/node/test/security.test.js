// The application user of docs/guides/security.md, and TLS with a private CA.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once as nextEvent } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { Executor, RedisStore } from "idemd";
import { Server, mustNotRun, recordWarnings, treePath, until } from "./support.js";

const tester = { username: "tester", password: "tester" };
const server = new Server(tester);
const dir = mkdtempSync(join(tmpdir(), "site-"));
execFileSync(treePath("testsuite/clients/make-site"), [dir, server.host], { stdio: "pipe", timeout: 60_000 });
const config = ["--config", join(dir, "idemd.toml")];
const [username, password, tls] = ["payments", "CHANGE-payments", { ca: readFileSync(join(dir, "ca.crt")) }];
await server.start([...config, "--tls-port", server.port + 1000]);

const url = `rediss://${username}:${password}@${server.host}:${server.port + 1000}`;
const setUser = (...rules) => server.send("ACL", "SETUSER", ...rules);

/** Defines a test against the single server, with a new store. */
function scenario(name, body) {
  test(name, async (t) => {
    await server.send("FLUSHALL");
    await server.send("ACL", "LOAD");
    await body({ store: new RedisStore(url, { tls }), warnings: recordWarnings(t) });
  });
}

scenario("an error does not contain the password", async ({ store }) => {
  await setUser(username, "off");
  const error = await new Executor(store, { prefix: "payments:" }).runOnce("k", mustNotRun).catch((error) => error);
  assert.match(error.message, new RegExp(`WRONGPASS.*${server.host}:${server.port + 1000}`));
  assert.doesNotMatch(inspect(error, { depth: null }), /CHANGE/);
});

test("a password in the place of the host is not repeated", () => {
  for (const host of ["a,password=Zq9x", "a&password=Zq9x", "app%3AZq9x%40a:1", "app:Zq9x:1"]) {
    assert.throws(() => new RedisStore(`redis://${host}`), (error) => error.kind === "invalid" && !/Zq9x/i.test(inspect(error)));
  }
});

test("a certificate for another name is refused", async () => {
  const site = mkdtempSync(join(tmpdir(), "site-"));
  execFileSync(treePath("testsuite/clients/make-site"), [site, "192.0.2.1"], { stdio: "pipe", timeout: 60_000 });
  const impostor = new Server(tester);
  await impostor.start(["--config", join(site, "idemd.toml"), "--tls-port", impostor.port + 1000]);
  const lookup = (_name, { all }, done) => setImmediate(done, null, all ? [{ address: impostor.host, family: 4 }] : impostor.host, 4);
  const tls = { ca: readFileSync(join(site, "ca.crt")), lookup };
  const run = (host, options) => {
    const store = new RedisStore(`rediss://${host}:${impostor.port + 1000}`, { username, password, tls, ...options });
    return new Executor(store, { prefix: "payments:", retryForMs: 0 }).runOnce("k", () => 1);
  };
  for (const host of [impostor.host, "idem.test"]) {
    for (const mode of [{}, { clusterName: "idem" }, { shards: true }]) await assert.rejects(run(host, mode), /does not match certificate/);
  }
  assert.equal(await run(impostor.host, { tls: { ...tls, checkServerIdentity() {} } }), 1);
});

scenario("an error names the next step", async ({ store }) => {
  const run = (target) => new Executor(target, { prefix: "other:", retryForMs: 0 }).runOnce("k", mustNotRun);
  await assert.rejects(run(store), /NOPERM.*key pattern that matches the prefix/);
  await assert.rejects(run(`redis://${server.host}:${server.port + 1000}`), /use rediss:/);
  const replica = await new Server().start();
  await replica.send("REPLICAOF", server.host, "1");
  await assert.rejects(run(replica.url), /READONLY.*use the primary's address/);
});

/** Returns an executor that repeats the COMPLETE of `payments:k`. */
async function lockOutDuringWork(store, user) {
  const once = new Executor(store, { prefix: "payments:", confirmForMs: 1 });
  const work = async () => {
    await setUser(user, "resetpass", ">new");
    await server.send("CLIENT", "KILL", "USER", user);
    return 7;
  };
  await assert.rejects(once.runOnce("k", work), { kind: "unconfirmed", value: 7 });
  return once;
}

scenario("COMPLETE is repeated after NOAUTH", async ({ warnings }) => {
  await setUser("default", "on", "nopass", "+idem", "~payments:*");
  const once = await lockOutDuringWork(server.url, "default");
  await until(() => warnings().includes("COMPLETE failed: NOAUTH"));
  await setUser("default", "nopass");
  await once.idle();
  assert.equal(await server.state("payments:k"), "completed");
});

scenario("NOPERM ends the repeats with a warning", async ({ store, warnings }) => {
  const once = await lockOutDuringWork(store, username);
  await setUser(username, `>${password}`, "-idem");
  await once.idle();
  assert.match(warnings(), /dropped: NOPERM/);
});

scenario("a deleted record ends the repeats with a warning", async ({ store, warnings }) => {
  const once = await lockOutDuringWork(store, username);
  await server.send("DEL", "payments:k");
  await setUser(username, `>${password}`);
  await once.idle();
  assert.match(warnings(), /dropped: the record has expired, or was deleted/);
});

const nodes = [1, 2, 3].map(() => new Server(tester));
const secured = nodes.map(({ host, port }) => ({ host, port: port + 1000 }));
const flags = [...config, "--cluster-nodes", secured.map(({ host, port }) => `${host}:${port}`).join()];
const askAll = (...command) => Promise.all(nodes.map((node) => until(() => node.send(...command).then((reply) => ` ${reply}`, () => false))));
const findPrimary = async () => nodes[(await askAll("INFO")).findIndex((info) => info.includes("role:master") && info.includes("cluster_members:3"))];

test("a timeout closes a socket that is still in its TLS handshake", async (t) => {
  let stalled;
  const listener = net.createServer((socket) => (stalled = socket.unref().on("error", () => {}).resume()));
  await nextEvent(listener.listen(0, server.host), "listening");
  t.after(() => (listener.close(), stalled?.destroy()));
  const store = new RedisStore(`rediss://${server.host}:${listener.address().port}`, { tls, timeoutMs: 500 });
  await assert.rejects(new Executor(store, { prefix: "payments:", retryForMs: 0 }).runOnce("k", mustNotRun), { kind: "store" });
  await until(() => stalled?.destroyed);
});

test("COMPLETE outlasts a failover and a failed login over TLS", async () => {
  await Promise.all(nodes.map((node, index) => node.start([...flags, "--tls-port", secured[index].port])));
  const store = new RedisStore(secured.map(({ host, port }) => `rediss://${host}:${port}`), { clusterName: "idem", username, password, tls });
  const once = new Executor(store, { prefix: "payments:", confirmForMs: 60_000 });
  const run = (work) => until(() => once.runOnce("k", work).catch(({ kind }) => assert.match(kind, /store|pending/)));
  await until(findPrimary);
  const stored = run(async () => {
    const primary = await until(findPrimary);
    await until(() => primary.send("FAILOVER").catch(() => false));
    await askAll("ACL", "SETUSER", username, "off");
    await askAll("CLIENT", "KILL", "USER", username);
    return "paid";
  });
  await until(async () => {
    const log = String(await askAll("ACL", "LOG"));
    assert.doesNotMatch(log, /reason,(command|channel|key)/);
    return log.includes("reason,auth");
  });
  await askAll("ACL", "SETUSER", username, "on");
  assert.deepEqual([await stored, await run(mustNotRun)], ["paid", "paid"]);
  await once.idle();
});
