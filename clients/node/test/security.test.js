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
import { Executor } from "idemd";
import { LIBRARIES, NO_HANDSHAKE, Server, VECTORS, mustNotRun, recordWarnings, require, treePath, until } from "./support.js";

const tester = { username: "tester", password: "tester" };
const server = new Server(tester);
const dir = mkdtempSync(join(tmpdir(), "site-"));
execFileSync(treePath("testsuite/clients/make-site"), [dir, server.host], { stdio: "pipe" });
const config = ["--config", join(dir, "idemd.toml")];
const [username, password, tls] = ["payments", "CHANGE-payments", { ca: readFileSync(join(dir, "ca.crt")) }];
await server.start([...config, "--tls-port", server.port + 1000, "--appendfsync", "everysec"]);

const url = `rediss://${username}:${password}@${server.host}:${server.port + 1000}`;
const TLS_CLIENTS = {
  ioredis: new (require("ioredis"))(url, { lazyConnect: true, tls }),
  "node-redis": require("redis").createClient({ url, socket: { tls: true, ...tls } }),
};
const setUser = (...rules) => server.send("ACL", "SETUSER", ...rules);

/** Defines a test for both libraries, against the single server. */
function both(name, body) {
  for (const [library, client] of Object.entries(TLS_CLIENTS)) {
    test(`${library}: ${name}`, async (t) => {
      await server.send("FLUSHALL");
      await server.send("ACL", "LOAD");
      await body({ library, client, warnings: recordWarnings(t) });
    });
  }
}

both("an error does not contain the password", async ({ client }) => {
  await setUser(username, "off");
  const error = await new Executor(client, { prefix: "payments:" }).runOnce("k", mustNotRun).catch((error) => error);
  assert.match(error.message, new RegExp(`WRONGPASS.*${server.host}:${server.port + 1000}`));
  assert.doesNotMatch(inspect(error, { depth: null }), /CHANGE/);
});

both("an error names the next step", async ({ library, client }) => {
  const run = (store) => new Executor(store, { prefix: "other:" }).runOnce("k", mustNotRun);
  await assert.rejects(run(client), /NOPERM.*key pattern that covers the prefix/);
  await assert.rejects(run(LIBRARIES[library]({ host: server.host, port: server.port + 1000 })), /use rediss:/);
  const replica = await new Server().start();
  await replica.send("REPLICAOF", server.host, "1");
  await assert.rejects(run(LIBRARIES[library](replica)), /READONLY.*use the primary's address/);
});

test("no URL of the shared vectors shows its password", async (t) => {
  const warnings = recordWarnings(t);
  const libraries = [(url) => new (require("ioredis"))(url, { lazyConnect: true, connectTimeout: 0 }), (url) => require("redis").createClient({ url })];
  for (const url of VECTORS.passwords.urls) {
    // A URL that the library rejects never reaches the package.
    const clients = await Promise.allSettled(libraries.map(async (create) => create(url)));
    for (const client of [url, ...clients.flatMap(({ value }) => value ?? [])]) {
      let once;
      const call = async () => (once = new Executor(client, { prefix: "p:", commandTimeoutMs: 120_000 })).runOnce("k", mustNotRun);
      const text = inspect([await call().catch((error) => error), once, warnings()], { depth: null, showHidden: true });
      assert.doesNotMatch(text, new RegExp(VECTORS.passwords.secrets.join("|"), "i"), url);
    }
  }
});

/** Returns an executor that repeats the COMPLETE of `payments:k`. */
async function lockOutDuringWork(client, user) {
  const once = new Executor(client, { prefix: "payments:", settleForMs: 1 });
  const work = async () => {
    await setUser(user, "resetpass", ">new");
    await server.send("CLIENT", "KILL", "USER", user);
    return 7;
  };
  await assert.rejects(once.runOnce("k", work), { code: "unsettled", value: 7 });
  return once;
}

both("COMPLETE is repeated after NOAUTH", async ({ library, warnings }) => {
  await setUser("default", "on", "nopass", "+idem", "~payments:*");
  const once = await lockOutDuringWork(LIBRARIES[library](server, NO_HANDSHAKE), "default");
  await until(() => warnings().includes("COMPLETE failed: NOAUTH"));
  await setUser("default", "nopass");
  await once.idle();
  assert.equal(await server.state("payments:k"), "completed");
});

both("NOPERM ends the repeats with a warning", async ({ client, warnings }) => {
  const once = await lockOutDuringWork(client, username);
  await setUser(username, `>${password}`, "-idem");
  await once.idle();
  assert.match(warnings(), /dropped: NOPERM/);
});

both("a deleted record ends the repeats with a warning", async ({ client, warnings }) => {
  const once = await lockOutDuringWork(client, username);
  await server.send("DEL", "payments:k");
  await setUser(username, `>${password}`);
  await once.idle();
  assert.match(warnings(), /dropped: the record has expired, or was deleted/);
});

const nodes = [1, 2, 3].map(() => new Server(tester));
const sentinels = nodes.map(({ host, port }) => ({ host, port: port + 1000 }));
const flags = [...config, "--cluster-nodes", sentinels.map(({ host, port }) => `${host}:${port}`).join()];
const askAll = (...command) => Promise.all(nodes.map((node) => until(() => node.send(...command).then((reply) => ` ${reply}`, () => false))));
const findPrimary = async () => nodes[(await askAll("INFO")).findIndex((info) => info.includes("role:master") && info.includes("cluster_members:3"))];
let cluster;
const startCluster = () => (cluster ??= Promise.all(nodes.map((node, index) => node.start([...flags, "--tls-port", sentinels[index].port]))));

/** Forwards `forwarded` connections to `target`. It never answers the next one, and expects the client to close it. */
async function expectCloseDuringHandshake(t, target, forwarded, createClient, options) {
  let stalled;
  const listener = net.createServer((socket) => {
    socket.unref().on("error", () => {});
    if (forwarded-- > 0) socket.pipe(net.connect(target).unref().on("error", () => {})).pipe(socket);
    else stalled ??= socket.resume();
  });
  await nextEvent(listener.listen(0, target.host), "listening");
  t.after(() => (listener.close(), stalled?.destroy()));
  const socket = { tls: true, ...tls, connectTimeout: 600_000 };
  const client = createClient({ host: target.host, port: listener.address().port }, socket);
  await assert.rejects(new Executor(client, { prefix: "payments:", retryForMs: 0, ...options }).runOnce("k", mustNotRun), { code: "unavailable" });
  await until(() => stalled?.destroyed);
}

test("a timeout closes a socket that is still in its TLS handshake", async (t) => {
  const clients = [
    (address) => LIBRARIES.ioredis(address, { tls, connectTimeout: 600_000 }),
    (address, socket) => require("redis").createClient({ socket: { ...socket, ...address } }),
  ];
  for (const client of clients) await expectCloseDuringHandshake(t, server, 0, client, { commandTimeoutMs: 500 });
});

// node-redis connects to the primary and to a sentinel at the same time.
test("a failed login at the primary closes the unfinished connection to the sentinel", async (t) => {
  await startCluster();
  const primary = sentinels[nodes.indexOf(await until(findPrimary))];
  await expectCloseDuringHandshake(t, primary, 1, (address, socket) =>
    require("redis").createSentinel({
      name: "idem",
      sentinelRootNodes: [address],
      nodeClientOptions: { username, password: "wrong", socket },
      sentinelClientOptions: { username, password, socket },
    }),
  );
});

test("COMPLETE outlasts a failover and a failed login over TLS", async () => {
  await startCluster();
  const forNodeRedis = { username, password, socket: { tls: true, ...tls } };
  const forSentinels = { sentinelUsername: username, sentinelPassword: password, sentinelTLS: tls, enableTLSForSentinelMode: true };
  const clients = [
    LIBRARIES.ioredis({}, { name: "idem", sentinels, username, password, tls, ...forSentinels }),
    require("redis").createSentinel({ name: "idem", sentinelRootNodes: sentinels, nodeClientOptions: forNodeRedis, sentinelClientOptions: forNodeRedis }),
  ];
  for (const [index, client] of clients.entries()) {
    const once = new Executor(client, { prefix: `payments:${index}:`, settleForMs: 60_000 });
    const run = (work) => until(() => once.runOnce("k", work).catch(({ code }) => assert.match(code, /unavailable|pending/)));
    await until(findPrimary);
    await askAll("ACL", "LOG", "RESET");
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
  }
});
