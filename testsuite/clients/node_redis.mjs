// node-redis in its default configuration, and with RESP2: node_redis.mjs HOST PORT PROTOCOL TARGET STEP…
// PROTOCOL is `default` or `2`, TARGET `idemd` or `redis`.

import { createRequire } from "node:module";
import { BINARY, contains, equal, fails, host, port, protocol, resp, restart, run, target, until } from "./common.mjs";

// The packages are in NODE_PATH, which `import` ignores.
const require = createRequire(import.meta.url);
const { createClient, RESP_TYPES } = require("redis");

const opened = [];

async function connect(more = {}) {
  // On a busy machine, the end of a long pipeline waits longer than the default timeout.
  const options = { url: `redis://${host}:${port}`, commandOptions: { timeout: 120_000 }, ...more };
  if (protocol !== "default") options.RESP = Number(protocol);
  const client = createClient(options);
  // The test drops connections. Without a listener, a drop ends the process.
  client.on("error", () => {});
  opened.push(client);
  await client.connect();
  return client;
}

/** The same connection with bulk strings returned as Buffers. */
const binary = (client) => client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer });

function close() {
  for (const client of opened.splice(0)) client.destroy();
}

async function checkConnect() {
  const client = await connect({ name: "first" });
  equal(await client.ping(), "PONG");
  equal(await client.clientGetName(), "first");
  const me = await client.clientInfo();
  equal([me.name, me.resp ?? resp], ["first", resp]);
  contains((await client.clientList()).map((other) => other.name), "first");
  if (target === "idemd") {
    const line = await client.sendCommand(["CLIENT", "INFO"]);
    contains(line, "lib-name=node-redis");
    await fails(client.sendCommand(["CLIENT", "MAINT_NOTIFICATIONS", "ON"]), "ERR");
    if (resp === 3) {
      // idemd does not support client-side caching. It must reject the request, or the client would read stale data.
      const options = { clientSideCache: { ttl: 0 }, RESP: 3, socket: { reconnectStrategy: false } };
      await fails(connect(options), "unknown subcommand 'TRACKING'");
      opened.pop();
    }
  }
  contains(await client.info("replication"), "role:master");
  equal(await binary(client).echo("\r\n"), Buffer.from("\r\n"));
  equal((await client.role()).role, "master");
  equal(await client.configGet("nosuchoption"), {});
  equal((await client.commandInfo(["get"]))[0].arity, 2);
  await fails(client.sendCommand(["NOSUCHCOMMAND"]), "unknown command");
  await fails(client.sendCommand(["CLUSTER", "SLOTS"]), "cluster support disabled");
  const other = await connect({ database: 5 });
  await other.set("in five", "é");
  equal([await other.get("in five"), await client.get("in five")], ["é", null]);
  await other.flushDb();
  await other.close();
  equal((await client.clientInfo()).id, me.id);
}

async function checkPipeline() {
  const client = await connect();
  // Commands issued in one tick of the event loop go out in one write.
  const asked = [];
  for (let index = 0; index < 5_000; index++) asked.push(client.set(`p:${index}`, index.toString()), client.get(`p:${index}`));
  const found = await Promise.all(asked);
  equal(found.filter((_, at) => at % 2 === 1), Array.from({ length: 5_000 }, (_, index) => String(index)));
  const mixed = await Promise.allSettled([
    client.set("text", "a"), client.incr("text"), client.hSet("hash", { f: "1", g: "\r\n" }), client.hGetAll("hash"), client.get("none"),
  ]);
  contains(mixed[1].reason, "not an integer");
  equal([mixed[0], ...mixed.slice(2)].map((one) => one.value), ["OK", 2, { f: "1", g: "\r\n" }, null]);
  equal(await client.multi().set("a", "1").get("a").execAsPipeline(), ["OK", "1"]);
  for (const value of BINARY) {
    await client.set("binary", value);
    equal(await binary(client).get("binary"), value);
  }
  const keys = new Set();
  for await (const page of client.scanIterator({ MATCH: "p:49*", COUNT: 1_000 })) page.forEach((key) => keys.add(key));
  equal(keys.size, 111);
}

async function checkMulti() {
  const client = await connect();
  await client.del(["a", "b"]);
  equal(
    await client.multi().set("a", "x").incrBy("b", 3).get("a").hGetAll("hash").get("none").exec(),
    ["OK", 3, "x", { f: "1", g: "\r\n" }, null],
  );
  // After an error inside EXEC, the other commands still run.
  const error = await fails(client.multi().set("a", "1").hSet("a", "f", "v").set("b", "2").exec(), "MultiErrorReply");
  contains(error.replies[1], "WRONGTYPE");
  equal([error.replies[0], error.replies[2], error.errorIndexes], ["OK", "OK", [1]]);
  // An error while queueing aborts the transaction.
  await fails(client.multi().set("a", "not done").addCommand(["GET", "a", "b", "c"]).exec(), "wrong number of arguments");
  equal(await client.mGet(["a", "b"]), ["1", "2"]);
}

async function checkWatch() {
  const [client, other] = [await connect(), await connect()];
  await client.set("w", "1");
  await client.set("x", "1");
  await client.watch(["w", "x"]);
  await other.set("w", "2");
  await fails(client.multi().set("x", "not done").exec(), "WatchError");
  equal(await client.mGet(["w", "x"]), ["2", "1"]);
  await client.watch("w");
  equal(await client.multi().set("x", "done").exec(), ["OK"]);
  await client.watch("w");
  await other.del("w");
  await client.unwatch();
  equal(await client.multi().get("x").exec(), ["done"]);
}

async function checkPubsub() {
  const [listener, arrived] = [await connect(), () => {}];
  await listener.subscribe("news", arrived, true);
  await listener.pSubscribe("n[ae]*", arrived, true);
  await listener.subscribe("many", arrived);
  await listener.ping();
  if (resp === 3) {
    // In RESP3 a subscribed connection accepts every command.
    equal(await listener.get("none"), null);
  }
  await listener.unsubscribe("news");
  await listener.pUnsubscribe();
  await listener.unsubscribe();
  // Back to an ordinary connection.
  equal(await listener.get("none"), null);
}

async function checkIdem() {
  const client = await connect();
  const inBytes = binary(client);
  const idem = (...args) => inBytes.sendCommand(["IDEM", ...args]);
  const bytes = (text) => Buffer.from(text, "latin1");
  const [fingerprint, owner] = [bytes("\xff\0\r\n"), bytes("owner \x80")];
  for (const [index, result] of BINARY.entries()) {
    const key = bytes(`job:\xfe\r\n${index}`);
    equal(await idem(key, "BEGIN", fingerprint, owner, "60000"), [bytes("acquired")]);
    equal(await idem(key, "BEGIN", fingerprint, owner, "60000"), [bytes("pending")]);
    equal(await idem(key, "BEGIN", "another", owner, "60000"), [bytes("conflict")]);
    equal(await idem(key, "COMPLETE", fingerprint, "other owner", result), 0);
    equal(await idem(key, "COMPLETE", fingerprint, owner, result), 1);
    equal(await idem(key, "BEGIN", fingerprint, "other owner", "60000"), [bytes("completed"), result]);
    const found = await idem(key, "INSPECT");
    if (resp === 3) {
      equal(Object.keys(found).slice(0, 3), ["state", "fingerprint", "owner"]);
      equal([found.owner, found.result_bytes], [owner, result.length]);
    } else {
      equal([found[5], found[11]], [owner, result.length]);
    }
  }
  equal(await idem("job:none", "INSPECT"), null);
  await fails(idem("k", "BEGIN", "f", "o", "0"), "not an integer or out of range");
  equal(await client.sendCommand(["IDEM", "job:tx", "BEGIN", "f", "o", "60000"]), ["acquired"]);
  await client.del(["once", "limit"]);
  // node-redis decodes the replies of a transaction as text, so the bytes are checked afterwards.
  const done = await client.multi()
    .addCommand(["IDEM", "job:tx", "COMPLETE", "f", "o", Buffer.from([255])])
    .addCommand(["ONCE", "once", "60000"])
    .addCommand(["LIMIT", "limit", "1", "60000"])
    .addCommand(["LIMIT", "limit", "1", "60000"])
    .set("effect", "x")
    .addCommand(["IDEM", "job:tx", "BEGIN", "f", "p", "60000"])
    .exec();
  equal(done, [1, 1, 0, null, "OK", ["completed", "\ufffd"]]);
  equal(await idem("job:tx", "BEGIN", "f", "p", "60000"), [bytes("completed"), Buffer.from([255])]);
}

async function checkReconnect() {
  const [client, listener] = [await connect(), await connect()];
  await client.set("kept", "é");
  await listener.subscribe("after", () => {});
  await restart();
  // Commands wait in the client's own queue until it is connected again.
  equal(await client.get("kept"), "é");
  await until("the listener has resubscribed", async () => (await client.info("clients")).includes("pubsub_clients:1"));
}

const steps = { connect: checkConnect, pipeline: checkPipeline, multi: checkMulti, watch: checkWatch, pubsub: checkPubsub, idem: checkIdem, reconnect: checkReconnect };
await (await connect()).flushAll();
await run(Object.fromEntries(Object.entries(steps).map(([name, step]) => [name, () => step().finally(close)])));
