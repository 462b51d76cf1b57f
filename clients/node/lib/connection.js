// One connection to one node. No other module uses ioredis's client.
//
// By default, ioredis queues commands while it is offline, and resends unanswered ones. A resent BEGIN finds its own record,
// and a late BEGIN creates a record that has no worker. A connection therefore never queues, resends or reconnects.
"use strict";

const { isIP } = require("node:net");
const { Redis, ReplyError } = require("ioredis");

const OPTIONS = {
  lazyConnect: true,
  enableOfflineQueue: false,
  autoResendUnfulfilledCommands: false,
  retryStrategy: null,
  // The store has its own timeout, and a paused node never answers a graceful close.
  connectTimeout: 0,
  disconnectTimeout: 0,
  // Without a handshake of ioredis, each error reply reaches the store, and the user needs no further commands.
  protocol: 2,
  enableReadyCheck: false,
  disableClientInfo: true,
};

/** An address is `host:port`, with brackets around an IPv6 host. */
const joinAddress = (host, port) => (isIP(host) === 6 ? `[${host}]:${port}` : `${host}:${port}`);

function splitAddress(address) {
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon).replace(/^\[(.*)\]$/, "$1"), port: Number(address.slice(colon + 1)) };
}

class Connection {
  #client;
  /** Only the event `error` names the reason why a connection has closed. */
  #failure;

  /** `tls` has the options of `tls.connect`, or is undefined. */
  constructor(address, tls) {
    const { host, port } = splitAddress(address);
    const servername = isIP(host) ? undefined : host.replace(/\.$/, "");
    this.address = address;
    this.#client = new Redis({ ...OPTIONS, host, port, tls: tls && { servername, ...tls } });
    this.#client.on("error", (error) => (this.#failure ??= error));
  }

  async open({ username, password, database }) {
    await this.#client.connect().catch((error) => this.#rethrow(error));
    // An open connection must not keep the process alive. The timeout of a running command does.
    this.#client.stream.unref();
    if (username || password) await this.send(["AUTH", username || "default", password]);
    if (database !== 0) await this.send(["SELECT", String(database)]);
  }

  get isOpen() {
    return this.#client.status === "ready" && this.#client.stream.writable;
  }

  send(command) {
    // One write for all commands of a tick saves system calls on both sides. It happens before any timer, so no command leaves after its timeout.
    const { stream } = this.#client;
    if (!stream.writableCorked) {
      stream.cork();
      process.nextTick(() => stream.uncork());
    }
    return this.#client.callBuffer(...command).catch((error) => this.#rethrow(error));
  }

  close() {
    if (this.#client.status !== "end") this.#client.disconnect();
  }

  /** ioredis attaches the command to an error reply. Logging that error would print a password, a key or a result. */
  #rethrow(error) {
    throw error instanceof ReplyError ? new ReplyError(error.message) : (this.#failure ?? error);
  }
}

module.exports = { Connection, ReplyError, joinAddress, splitAddress };
