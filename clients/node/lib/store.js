// Sends IDEM commands, each at most once and with a timeout. Connects on demand.
"use strict";

const { driverFactory } = require("./drivers.js");
const { TIMED_OUT, within } = require("./timeout.js");

/** The store closes a connection that was unused for this time, so applications need not close it. */
const UNUSED_MS = 10_000;
/** After these error replies, another node may be the primary, or only a new connection can log in. */
const RECONNECT_AFTER = ["READONLY", "NOREPLICAS", "LOADING", "CLUSTERDOWN", "NOAUTH"];
/** After these error replies, a later BEGIN can succeed. */
const RETRY_AFTER = ["READONLY", "NOREPLICAS", "MISCONF", "LOADING", "CLUSTERDOWN"];
const BEGIN_REPLY_LENGTHS = { acquired: 1, pending: 1, conflict: 1, completed: 2, abandoned: 3 };

class StoreError extends Error {
  name = "StoreError";

  constructor(cause, { sent, address }) {
    super(`${cause.message || cause.code} (store: ${address})`, { cause });
    // ioredis attaches the command's arguments. Logging the error would print a password, a key or a result.
    delete cause.command;
    const isReply = cause.name === "ReplyError" || ["SimpleError", "BlobError"].includes(cause.constructor.name);
    const isRefusedConnection = cause.message?.startsWith("ERR max number of clients");
    const word = isReply && !isRefusedConnection ? cause.message.split(" ")[0] : undefined;
    /** The first word of the server's error reply, if there was one. */
    this.reply = sent ? word : undefined;
    this.allowsRetry = word === undefined || RETRY_AFTER.includes(word);
    this.mayHaveRun = sent && !isReply;
  }
}

class Store {
  #createDriver;
  #timeoutMs;
  /** The connection for new commands. A replaced connection stays open until its commands have ended. */
  #current;

  constructor(client, timeoutMs) {
    const { create, followsCluster } = driverFactory(client);
    this.followsCluster = followsCluster;
    this.#createDriver = create;
    this.#timeoutMs = timeoutMs;
  }

  async begin({ key, fingerprint, owner, retentionMs, holdMs, retryable }) {
    const options = [...(holdMs === undefined ? [] : ["HOLD", String(holdMs)]), ...(retryable ? ["RETRYABLE"] : [])];
    const reply = await this.send(["IDEM", key, "BEGIN", fingerprint, owner, String(retentionMs), ...options]);
    const state = String(reply?.[0]);
    if (!Array.isArray(reply) || reply.length !== BEGIN_REPLY_LENGTHS[state]) throw unexpectedReply("BEGIN");
    if (state === "completed") return { state, result: reply[1] };
    if (state === "abandoned") return { state, owner: reply[1], since: new Date(Number(reply[2].toString())) };
    return { state };
  }

  async complete({ key, fingerprint, owner }, result) {
    return toBoolean("COMPLETE", await this.send(["IDEM", key, "COMPLETE", fingerprint, owner, result]));
  }

  async abort({ key, fingerprint, owner }) {
    return toBoolean("ABORT", await this.send(["IDEM", key, "ABORT", fingerprint, owner]));
  }

  async send(command) {
    if (this.#current?.connected && !this.#current.driver.isReady()) this.disconnect();
    const connection = (this.#current ??= this.#connect());
    connection.commands++;
    let sent = false;
    try {
      await connection.ready;
      sent = true;
      return await this.#inTime("reply", connection.driver.send(command));
    } catch (cause) {
      const error = new StoreError(cause, { sent, address: connection.driver.address() });
      if (connection === this.#current && (!error.reply || RECONNECT_AFTER.includes(error.reply))) this.disconnect();
      throw error;
    } finally {
      connection.commands--;
      if (connection === this.#current) connection.unused.refresh();
      else closeIfUnused(connection);
    }
  }

  /** Closes the connection after its last command. The next command opens a new one. */
  disconnect() {
    if (!this.#current) return;
    clearTimeout(this.#current.unused);
    closeIfUnused(this.#current);
    this.#current = undefined;
  }

  #connect() {
    const driver = this.#createDriver();
    const connection = { driver, commands: 0, connected: false };
    connection.ready = this.#inTime("connection", driver.connect()).then(() => (connection.connected = true));
    connection.unused = setTimeout(() => this.disconnect(), UNUSED_MS).unref();
    return connection;
  }

  async #inTime(what, promise) {
    const value = await within(this.#timeoutMs, promise);
    if (value === TIMED_OUT) throw new Error(`no ${what} within ${this.#timeoutMs} ms`);
    return value;
  }
}

async function closeIfUnused({ commands, driver }) {
  try {
    if (commands === 0) await driver.close();
  } catch {
    // node-redis throws when the connection is already closed.
  }
}

function toBoolean(action, reply) {
  if (reply !== 0 && reply !== 1) throw unexpectedReply(action);
  return reply === 1;
}

function unexpectedReply(action) {
  return Object.assign(new Error(`unexpected reply to ${action}; check that the server is idemd`), { mayHaveRun: true });
}

module.exports = { Store };
