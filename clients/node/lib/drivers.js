// Adapters for ioredis and node-redis. Each driver is one connection, duplicated from the application's client.
//
// The libraries queue commands while offline and resend unanswered ones. A resent BEGIN finds its own record, and a
// late BEGIN creates a record that has no worker. A driver therefore never queues, resends or reconnects.
"use strict";

/** Makes node-redis return bulk strings (RESP type `$`) as bytes, and turns off its own timeout. */
const COMMAND_OPTIONS = { typeMapping: { ["$".charCodeAt(0)]: Buffer }, timeout: 0, abortSignal: undefined };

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
  return {
    async connect() {
      await client.connect().catch((error) => (failure ??= error));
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
  return nodeRedisDriver(client, sockets, (command) => client.sendCommand(command, COMMAND_OPTIONS));
}

function nodeRedisSentinel(template) {
  const sockets = new AbortController();
  const options = sentinelOptions(template);
  const abortable = (name) => options && { [name]: { ...options[name], socket: { ...options[name]?.socket, signal: sockets.signal } } };
  const client = template.duplicate({
    ...abortable("nodeClientOptions"),
    ...abortable("sentinelClientOptions"),
    maxCommandRediscovers: 0,
    reserveClient: true,
    replicaPoolSize: 0,
    clientSideCache: undefined,
  });
  return nodeRedisDriver(client, sockets, (command) => client.sendCommand(false, command, COMMAND_OPTIONS));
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

function nodeRedisDriver(client, sockets, send) {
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
  return { connect: () => client.connect(), isReady: () => client.isReady, send, close };
}

/** Returns a function that creates drivers. It imports no library, because a symlinked package cannot resolve one. */
function driverFactory(client) {
  const has = (...methods) => methods.every((name) => typeof client?.[name] === "function");
  if (has("duplicate", "callBuffer") && !client.isCluster) return () => ioredis(client);
  if (has("duplicate", "getSentinelNode")) return () => nodeRedisSentinel(client);
  if (has("duplicate", "withTypeMapping", "unref")) return () => nodeRedis(client);
  throw new TypeError(
    "unsupported client; pass new Redis() of ioredis, createClient() of node-redis 5 or 6, or createSentinel() of node-redis 6",
  );
}

module.exports = { driverFactory };
