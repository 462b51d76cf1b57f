// Adapters for ioredis and node-redis. Each driver is one connection, duplicated from the application's client.
//
// The libraries queue commands while offline and resend unanswered ones. A resent BEGIN finds its own record, and a
// late BEGIN creates a record that has no worker. A driver therefore never queues, resends or reconnects.
"use strict";

const dns = require("node:dns");
const { MemoryStore } = require("./memory.js");
const { inTime } = require("./timeout.js");

/** The time limit for one node's slot map. */
const LOOKUP_MS = 1000;
const SLOTS = 16384;
/** Makes node-redis return bulk strings (RESP type `$`) as bytes, and turns off its own timeout. */
const COMMAND_OPTIONS = { typeMapping: { ["$".charCodeAt(0)]: Buffer }, timeout: 0, abortSignal: undefined };

const addressOf = ({ path, host = "localhost", port = 6379 } = {}) => path ?? `${host.includes(":") ? `[${host}]` : host}:${port}`;

/**
 * node-redis builds a class for each client, and reuses the last one only if the options have the same JSON.
 * Without this constant JSON, each connection of a search would block the event loop for about 40 ms.
 * node-redis adds a module to a sentinel's client. The other clients adopt that module, so that one class serves all.
 */
const ONE_CLASS = {
  modules: {},
  toJSON() {
    return ["idemd", this.RESP, Object.keys(Object.assign(ONE_CLASS.modules, this.modules))];
  },
};

/** A driver with a `sentinel` has no address until that node has named the primary. */
function ioredis(template, sentinel) {
  const client = template.duplicate({
    lazyConnect: true,
    enableOfflineQueue: false,
    enableAutoPipelining: false,
    autoResendUnfulfilledCommands: false,
    retryStrategy: null,
    sentinelRetryStrategy: null,
    reconnectOnError: null,
    failoverDetector: false,
    commandTimeout: undefined,
    sentinelCommandTimeout: template.options.sentinelCommandTimeout ?? 1000,
    disconnectTimeout: 0,
    stringNumbers: false,
    keyPrefix: "",
    sentinels: sentinel && [sentinel],
    updateSentinels: false,
  });
  let failure;
  client.on("error", (error) => (failure = error));
  let primary;
  client.on("connect", () => (primary = { host: client.stream.remoteAddress, port: client.stream.remotePort }));
  // After an unescaped `#` or `?` in a password, ioredis silently takes the credentials as host and port.
  const mayBeCredentials = () => failure?.syscall === "getaddrinfo" && !template.options.password;
  return {
    address() {
      if (sentinel) return primary && addressOf(primary);
      return mayBeCredentials() ? "not shown" : addressOf(template.options);
    },
    async connect() {
      await client.connect().catch((error) => (failure ??= error));
      if (mayBeCredentials()) throw new Error(`${failure.code}: unknown host; check the URL, and percent-encode its password`);
      // ioredis ignores the reply to its CLIENT SETINFO, and then sees only the closed connection.
      if (!template.options.tls && !sentinel && /is closed|ECONNRESET|EPIPE/.test(failure?.message)) {
        throw new Error(`${failure.message.replace(/\.$/, "")}; for a TLS port, use rediss://`, { cause: failure });
      }
      // Only the event names the cause. After a failed SELECT, ioredis would even continue in database 0.
      if (failure) throw failure;
      client.stream.unref();
    },
    isReady: () => client.status === "ready" && client.stream.writable,
    send: (command) => client.callBuffer(...command),
    close: () => client.disconnect(),
  };
}

function nodeRedis(template) {
  const sockets = new AbortController();
  const client = template.duplicate({
    disableOfflineQueue: true,
    socket: { ...template.options?.socket, reconnectStrategy: false, signal: sockets.signal },
    pingInterval: undefined,
    clientSideCache: undefined,
  });
  client.unref();
  const address = () => addressOf(client.options.socket);
  return nodeRedisDriver(client, sockets, address, (command) => client.sendCommand(command, COMMAND_OPTIONS));
}

function nodeRedisSentinel(template, sentinel) {
  const sockets = new AbortController();
  const options = optionsOf(template);
  const own = { reconnectStrategy: false, signal: sockets.signal };
  const abortable = (name, { socket, ...defaults } = {}) =>
    ({ [name]: { ...defaults, ...options[name], ...ONE_CLASS, socket: { ...socket, ...options[name]?.socket, ...own } } });
  const client = template.duplicate({
    ...abortable("nodeClientOptions"),
    // Without these timeouts, a paused node would delay the errors of the other nodes.
    ...abortable("sentinelClientOptions", { pingInterval: 500, socket: { connectTimeout: 1000, socketTimeout: 1000 } }),
    sentinelRootNodes: [sentinel],
    maxCommandRediscovers: 0,
    reserveClient: true,
    replicaPoolSize: 0,
    clientSideCache: undefined,
  });
  let primary;
  client.on("topology-change", ({ type, node }) => type === "MASTER_CHANGE" && (primary = node));
  const address = () => primary && addressOf(primary);
  // The Sentinel client follows a new primary by itself, whose deployment id is unchecked. The driver stays on the first one.
  let node;
  return {
    ...nodeRedisDriver(client, sockets, address, (command) => node.sendCommand(command, COMMAND_OPTIONS)),
    async connect() {
      await client.connect();
      node = await client._execute(false, async (first) => first);
    },
    isReady: () => node.isReady,
  };
}

function memory(store) {
  return { connect() {}, isReady: () => true, address: () => "memory", send: (command) => store.send(command), close() {} };
}

/** Returns the arguments of a Router. A map also has `createSource`, which returns a driver for the node that sent it. */
function ioredisShards(template) {
  // ioredis would connect to the IP address of a seed, which a certificate for its name does not cover.
  const dnsLookup = template.options.dnsLookup === dns.lookup ? (host, done) => done(null, host) : template.options.dnsLookup;
  async function readMap(seed) {
    const cluster = template.duplicate([seed], {
      lazyConnect: true,
      enableReadyCheck: false,
      enableAutoPipelining: false,
      clusterRetryStrategy: null,
      dnsLookup,
      shardedSubscribers: false,
      slotsRefreshTimeout: LOOKUP_MS,
      redisOptions: { ...template.options.redisOptions, disconnectTimeout: 0 },
    });
    const nodes = new Map();
    cluster.on("+node", (client) => {
      const { host, port } = client.options;
      nodes.set(`${host}:${port}`, { address: addressOf({ host, port }), seed: { host, port }, create: () => ioredis(client) });
    });
    await readSlots(cluster).finally(() => cluster.disconnect());
    // ioredis does not know the position of IDEM's key. This replacement returns the slot and sends nothing.
    cluster.sendCommand = (command) => Object.assign(command, { getKeys: () => command.args }).getSlot();
    const owner = (key, slot = cluster.call("IDEM", key)) => nodes.get(cluster.slots[slot][0]);
    const all = [...nodes.values()];
    // ioredis adds the seed first.
    return { nodes: all, owner, createSource: all[0].create };
  }
  for (const url of template.startupNodes) if (typeof url === "string") checkUrl({ url });
  return { seeds: template.startupNodes, readMap };
}

function nodeRedisShards(template) {
  const { rootNodes, defaults, nodeAddressMap } = optionsOf(template);
  const duplicate = ({ signal }, overrides, seed) => {
    const socket = { ...defaults?.socket, ...seed?.socket, reconnectStrategy: false, signal };
    const own = { socket, disableOfflineQueue: true, pingInterval: undefined, maintNotifications: "disabled" };
    const fixed = { nodeAddressMap: undefined, clientSideCache: undefined, ...ONE_CLASS };
    return template.duplicate({ defaults: { ...defaults, ...seed, ...own }, ...fixed, ...overrides });
  };
  function driver(socket, seed) {
    const sockets = new AbortController();
    const node = { ...socket };
    const connecting = duplicate(sockets, {}, seed).nodeClient(node);
    const { client } = node;
    client.unref();
    const send = (command) => client.sendCommand(command, COMMAND_OPTIONS);
    return { ...nodeRedisDriver(client, sockets, () => addressOf(client.options.socket), send), connect: () => connecting };
  }
  async function readMap(seed) {
    const sockets = new AbortController();
    const cluster = duplicate(sockets, { rootNodes: [seed], minimizeConnections: true, useReplicas: true });
    await readSlots(cluster).finally(() => sockets.abort());
    const nodes = [...cluster.masters, ...cluster.replicas].map((entry) => {
      const { address, host, port } = entry;
      const socket = (typeof nodeAddressMap === "function" ? nodeAddressMap(address) : nodeAddressMap?.[address]) ?? { host, port };
      const node = { address, seed: { socket }, create: () => driver(socket) };
      // This replacement returns the node and sends nothing.
      entry.client = { sendCommand: async () => node };
      return node;
    });
    const owner = (key, slot) => (slot === undefined ? cluster.sendCommand(key, false, ["IDEM", key]) : cluster.slots[slot].master.client.sendCommand());
    return { nodes, owner, createSource: () => driver(seed.socket, seed) };
  }
  rootNodes.forEach(checkUrl);
  return { seeds: rootNodes, readMap };
}

async function readSlots(cluster) {
  // Only the event names the cause.
  let failure;
  cluster.on("error", (error) => (failure ??= error.lastNodeError ?? error));
  await inTime("slot map", LOOKUP_MS, cluster.connect()).catch((error) => Promise.reject(failure ?? error));
  if (cluster.slots.filter(Boolean).length < SLOTS) throw new Error("some slots have no owner; run `idemctl shards create`");
}

/** A Sentinel or cluster client has no getter for its options, but `duplicate` passes them to its class's constructor. */
function optionsOf(template) {
  let options;
  const constructor = function (given) {
    options = given;
  };
  Object.create(Object.create(template, { constructor: { value: constructor } })).duplicate();
  return options;
}

function nodeRedisDriver(client, sockets, address, send) {
  // The commands report the errors. An event without a listener would end the process.
  client.on("error", () => {});
  function close() {
    // `destroy` misses a socket that is still connecting, and a Sentinel client even waits for that socket.
    // The signal itself must not abort: that client can still open a TLS socket, which crashes Node with an aborted signal.
    const destroySockets = () => sockets.signal.dispatchEvent(new Event("abort"));
    // node-redis throws when the connection is already closed.
    (async () => client.destroy())().then(destroySockets, destroySockets);
    destroySockets();
  }
  return { connect: () => client.connect(), isReady: () => client.isReady, address, send, close };
}

/** A password with an unescaped `/`, `?` or `#` ends the URL's authority early. Errors would then show a part as the address. */
function checkUrl({ url = "", path, db } = {}) {
  // ioredis does not keep the URL. It stores the rest of such a URL as the database or as a socket's path.
  if (/^[^/]*\/\/[^/?#]*[/?#].*@/s.test(url) || Number.isNaN(db) || /^\/\/.*@/s.test(path)) {
    throw new TypeError("the store's URL is malformed; write redis://user:password@host:port/0, and percent-encode the password");
  }
}

/**
 * `create()` returns a new driver. A Sentinel client gives `sentinels` instead, and a cluster client gives `shards`.
 * This function imports no library, because a symlinked package cannot resolve one.
 */
function driverFactory(client) {
  const has = (...methods) => methods.every((name) => typeof client?.[name] === "function");
  const askEach = (nodes, driver) => ({ sentinels: nodes.map((node) => ({ address: addressOf(node), create: () => driver(client, node) })) });
  if (client instanceof MemoryStore) return { create: () => memory(client) };
  checkUrl(client?.options);
  if (has("duplicate", "refreshSlotsCache")) return { shards: ioredisShards(client) };
  if (has("duplicate", "getSlotMaster")) return { shards: nodeRedisShards(client) };
  if (has("duplicate", "callBuffer")) return client.options.sentinels ? askEach(client.options.sentinels, ioredis) : { create: () => ioredis(client) };
  if (has("duplicate", "getSentinelNode")) return askEach(optionsOf(client).sentinelRootNodes, nodeRedisSentinel);
  if (has("duplicate", "withTypeMapping", "unref")) return { create: () => nodeRedis(client) };
  throw new TypeError(
    "unsupported client; pass a Redis or Cluster of ioredis, or createClient(), createCluster() or createSentinel() of node-redis",
  );
}

module.exports = { LOOKUP_MS, driverFactory };
