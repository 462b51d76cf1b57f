// Adapters for ioredis and node-redis. Each driver is one connection, duplicated from the application's client.
//
// The libraries queue commands while offline and resend unanswered ones. A resent BEGIN finds its own record, and a
// late BEGIN creates a record that has no worker. A driver therefore never queues, resends or reconnects.
"use strict";

/** Makes node-redis return bulk strings (RESP type `$`) as bytes, and turns off its own timeout. */
const COMMAND_OPTIONS = { typeMapping: { ["$".charCodeAt(0)]: Buffer }, timeout: 0, abortSignal: undefined };

const addressOf = ({ path, host = "localhost", port = 6379 } = {}) => path ?? `${host.includes(":") ? `[${host}]` : host}:${port}`;
const clusterAddress = (primary, nodes = []) => (primary ? addressOf(primary) : `no primary among ${nodes.map(addressOf).join(", ")}`);

function ioredis(template) {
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
  });
  let failure;
  client.on("error", (error) => (failure = error));
  const { sentinels } = template.options;
  let primary;
  client.on("connect", () => (primary = { host: client.stream.remoteAddress, port: client.stream.remotePort }));
  // After an unescaped `#` or `?` in a password, ioredis silently takes the credentials as host and port.
  const mayBeCredentials = () => failure?.syscall === "getaddrinfo" && !template.options.password;
  return {
    address() {
      if (sentinels) return clusterAddress(primary, sentinels);
      return mayBeCredentials() ? "not shown" : addressOf(template.options);
    },
    async connect() {
      await client.connect().catch((error) => (failure ??= error));
      if (mayBeCredentials()) throw new Error(`${failure.code}: unknown host; check the URL, and percent-encode its password`);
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

function nodeRedisSentinel(template) {
  const sockets = new AbortController();
  const options = sentinelOptions(template);
  const abortable = (name, { socket, ...defaults } = {}) =>
    options && { [name]: { ...defaults, ...options[name], socket: { ...socket, ...options[name]?.socket, signal: sockets.signal } } };
  const client = template.duplicate({
    ...abortable("nodeClientOptions"),
    // Without these timeouts, the search for the primary never gets past a frozen node.
    ...abortable("sentinelClientOptions", { pingInterval: 500, socket: { connectTimeout: 1000, socketTimeout: 1000 } }),
    maxCommandRediscovers: 0,
    reserveClient: true,
    replicaPoolSize: 0,
    clientSideCache: undefined,
  });
  let primary;
  client.on("topology-change", ({ type, node }) => type === "MASTER_CHANGE" && (primary = node));
  const address = () => clusterAddress(primary, options?.sentinelRootNodes);
  return nodeRedisDriver(client, sockets, address, (command) => client.sendCommand(false, command, COMMAND_OPTIONS));
}

/**
 * A Sentinel client has no getter for its options, but `duplicate` passes them to its class's constructor.
 * Returns undefined for a version of node-redis that duplicates in another way.
 */
function sentinelOptions(template) {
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
  async function close() {
    try {
      await client.destroy();
    } finally {
      // `destroy` misses a socket that is still connecting. It would stay open for ever and keep the process alive.
      sockets.abort();
    }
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

/** `create` returns a new driver. This function imports no library, because a symlinked package cannot resolve one. */
function driverFactory(client) {
  const has = (...methods) => methods.every((name) => typeof client?.[name] === "function");
  checkUrl(client?.options);
  if (has("duplicate", "callBuffer") && !client.isCluster) return { create: () => ioredis(client), followsCluster: !!client.options.sentinels };
  if (has("duplicate", "getSentinelNode")) return { create: () => nodeRedisSentinel(client), followsCluster: true };
  if (has("duplicate", "withTypeMapping", "unref")) return { create: () => nodeRedis(client), followsCluster: false };
  throw new TypeError(
    "unsupported client; pass new Redis() of ioredis, createClient() of node-redis 5 or 6, or createSentinel() of node-redis 6",
  );
}

module.exports = { driverFactory };
