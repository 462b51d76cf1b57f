// Sends IDEM commands, each at most once and with a timeout. Connects on demand, and only to one deployment.
"use strict";

const { ageFromReply } = require("./age.js");
const { LOOKUP_MS, driverFactory } = require("./drivers.js");
const { Identity } = require("./identity.js");
const { Router } = require("./router.js");
const { PrimarySearch } = require("./search.js");
const { inTime } = require("./timeout.js");

/** The store closes a connection that was unused for this time, so applications need not close it. */
const UNUSED_MS = 10_000;
const SERVER_TIMEOUT_MS = 6000;
/** By default, a cluster replaces a paused primary after 2 s. */
const CLUSTER_TIMEOUT_MS = 2500;
const REDIRECTS_MAX = 5;
/** After these error replies, another node may be the primary, or only a new connection can log in. */
const RECONNECT_AFTER = ["READONLY", "NOREPLICAS", "LOADING", "CLUSTERDOWN", "MOVED", "NOAUTH"];
/** After these error replies, a later BEGIN can succeed. */
const RETRY_AFTER = ["READONLY", "NOREPLICAS", "MISCONF", "LOADING", "CLUSTERDOWN", "MOVED"];
/** For other commands than BEGIN, these error replies count as no reply. */
const TRANSIENT = ["READONLY", "OOM", "MISCONF", "NOREPLICAS", "LOADING", "MASTERDOWN", "CLUSTERDOWN", "MOVED", "NOAUTH", "IOERR"];
/** The next step for an error reply. */
const ADVICE = [
  [/^NOTLS /, "; use rediss://"],
  [/^NOPERM /, "; give the user +idem and a key pattern that covers the prefix, which is idem:http: for HTTP"],
  [/^READONLY /, "; unless a failover is running, use the primary's address, or a Sentinel client for a cluster"],
];
const BEGIN_REPLY_LENGTHS = { acquired: 1, pending: 1, conflict: 1, completed: 2, abandoned: 3 };
/** The server appends this to the owner of a record that stands for an operation that it may have forgotten. */
const FORGOTTEN_SUFFIX = "-forgotten";

class StoreError extends Error {
  name = "StoreError";

  constructor(cause, { sent, address }) {
    const advice = ADVICE.find(([pattern]) => pattern.test(cause.message))?.[1] ?? "";
    super(`${cause.message || cause.code} (store: ${address})${advice}`, { cause });
    // ioredis attaches the command's arguments. Logging the error would print a password, a key or a result.
    delete cause.command;
    const isReply = cause.name === "ReplyError" || ["SimpleError", "BlobError"].includes(cause.constructor.name);
    // Redis gives this refusal no code, and its text is fixed.
    const isRefusedConnection = cause.message?.startsWith("ERR max number of clients");
    const word = isReply && !isRefusedConnection ? cause.message.split(" ")[0] : undefined;
    /** The first word of the server's error reply, if there was one. */
    this.reply = sent ? word : undefined;
    this.allowsRetry = word === undefined || RETRY_AFTER.includes(word);
    this.isFinal = this.reply !== undefined && !TRANSIENT.includes(this.reply);
    this.mayHaveRun = sent && !isReply;
  }
}

class Store {
  /** The only node, unless there is a router. */
  #node;
  #sentinels;
  #router;
  #timeoutMs;
  #identity;
  /** Each node's connection for new commands. A replaced connection stays open until its commands have ended. */
  #current = new Map();

  constructor(client, timeoutMs, identity = new Identity()) {
    const { create, sentinels, shards } = driverFactory(client);
    this.followsCluster = create === undefined;
    this.#node = { address: "", create };
    this.#sentinels = sentinels?.map(({ address, create }) => ({ address, create: () => this.#checked(create()) }));
    this.#router = shards && new Router({ seeds: shards.seeds, readMap: async (seed) => this.#checkMap(await shards.readMap(seed)) });
    this.#timeoutMs = timeoutMs ?? (this.followsCluster ? CLUSTER_TIMEOUT_MS : SERVER_TIMEOUT_MS);
    this.#identity = identity;
  }

  /** Returns a driver that connects only to the pinned deployment. */
  #checked(driver) {
    return { ...driver, connect: () => this.#identity.connect(driver) };
  }

  /** A map from another deployment would replace all known nodes. */
  async #checkMap(map) {
    const driver = map.createSource();
    await inTime("deployment id", LOOKUP_MS, this.#identity.connect(driver)).finally(() => driver.close());
    return map;
  }

  /** With `isKept` and `wantsFence`, the state `acquired` comes with the operation's `ageMs()` by the server's record. */
  async begin({ key, fingerprint, owner, retentionMs, holdMs, isKept, ageMs, isRepeat, repeatForMs, retryable, wantsFence }) {
    const command = ["IDEM", key, "BEGIN", fingerprint, owner, String(retentionMs)];
    if (holdMs !== undefined) command.push("HOLD", String(holdMs));
    if (isKept) command.push("KEEP");
    if (ageMs) command.push("AGE", () => String(ageMs()));
    if (isRepeat) command.push("REPEAT", String(repeatForMs));
    if (retryable) command.push("RETRYABLE");
    if (wantsFence) command.push("FENCE");
    const reply = await this.send(command);
    const state = String(reply?.[0]);
    const hasFence = state === "acquired" && wantsFence;
    const length = hasFence ? (isKept ? 3 : 2) : BEGIN_REPLY_LENGTHS[state];
    if (!Array.isArray(reply) || reply.length !== length) throw unexpectedReply("BEGIN");
    if (hasFence) return { state, fence: BigInt(String(reply[1])), ageMs: isKept ? ageFromReply(Number(String(reply[2]))) : undefined };
    if (state === "completed") return { state, result: reply[1] };
    if (state !== "abandoned") return { state };
    return { state, owner: reply[1], since: new Date(Number(String(reply[2]))), forgotten: String(reply[1]).endsWith(FORGOTTEN_SUFFIX) };
  }

  async complete({ key, fingerprint, owner }, result) {
    return toBoolean("COMPLETE", await this.send(["IDEM", key, "COMPLETE", fingerprint, owner, result]));
  }

  async abort({ key, fingerprint, owner }) {
    return toBoolean("ABORT", await this.send(["IDEM", key, "ABORT", fingerprint, owner]));
  }

  async extend({ key, fingerprint, owner, holdMs }, isWanted) {
    const reply = await this.send(["IDEM", key, "EXTEND", fingerprint, owner, "HOLD", String(holdMs)], isWanted);
    return reply === undefined ? undefined : toBoolean("EXTEND", reply);
  }

  /**
   * Follows MOVED among shards. A node that replies MOVED has not run the command.
   * Connecting takes time, so `isWanted()` can still withdraw the command. The reply is then undefined.
   * For the same reason, a word can be a function, which is called just before the command is sent.
   */
  async send(command, isWanted = () => true) {
    if (!this.#router) return this.#sendTo(this.#node, command, isWanted);
    for (let redirects = 0, slot; ; redirects++) {
      const node = await this.#router.owner(command[1], slot).catch((cause) => {
        throw new StoreError(cause, { sent: false, address: "no node has sent a slot map" });
      });
      try {
        return await this.#sendTo(node, command, isWanted);
      } catch (error) {
        if (error.reply !== "MOVED" || redirects === REDIRECTS_MAX) throw error;
        slot = Number(error.cause.message.split(" ")[1]);
      }
    }
  }

  async #sendTo(node, command, isWanted) {
    const { address } = node;
    const open = this.#current.get(address);
    if (open?.connected && !open.driver.isReady()) this.#disconnect(address);
    const connection = this.#current.get(address) ?? this.#connect(node);
    const isCurrent = () => connection === this.#current.get(address);
    connection.commands++;
    let sent = false;
    try {
      await connection.ready;
      if (!isWanted()) return undefined;
      const words = command.map((word) => (typeof word === "function" ? word() : word));
      sent = true;
      return await inTime("reply", this.#timeoutMs, connection.driver.send(words));
    } catch (cause) {
      const error = new StoreError(cause, { sent, address: connection.driver.address() });
      if (!error.reply || RECONNECT_AFTER.includes(error.reply)) {
        this.#router?.suspect(node, error.reply === "MOVED");
        if (isCurrent()) this.#disconnect(address);
      }
      throw error;
    } finally {
      connection.commands--;
      if (isCurrent()) connection.unused.refresh();
      else closeIfUnused(connection);
    }
  }

  /** Closes each connection after its last command. The next command opens a new one. */
  disconnect() {
    for (const address of this.#current.keys()) this.#disconnect(address);
  }

  #disconnect(address) {
    const connection = this.#current.get(address);
    clearTimeout(connection.unused);
    closeIfUnused(connection);
    this.#current.delete(address);
  }

  #connect({ address, create }) {
    const driver = this.#sentinels ? new PrimarySearch(this.#sentinels) : this.#checked(create());
    const connection = { driver, commands: 0, connected: false };
    connection.ready = inTime("connection", this.#timeoutMs, driver.connect()).then(() => (connection.connected = true));
    connection.unused = setTimeout(() => this.#disconnect(address), UNUSED_MS).unref();
    this.#current.set(address, connection);
    return connection;
  }
}

function closeIfUnused({ commands, driver }) {
  if (commands === 0) driver.close();
}

function toBoolean(action, reply) {
  if (reply !== 0 && reply !== 1) throw unexpectedReply(action);
  return reply === 1;
}

function unexpectedReply(action) {
  return Object.assign(new Error(`unexpected reply to ${action}; check that the server is idemd`), { mayHaveRun: true });
}

module.exports = { Store };
