// One connection to one node. No other module uses ioredis's client.
//
// By default, ioredis queues commands while it is offline, and resends unanswered ones. A resent BEGIN finds its own record,
// and a late BEGIN creates a record that has no worker. A connection therefore never queues, resends or reconnects.
"use strict";

const { isIP } = require("node:net");
const { AbstractConnector, Redis, ReplyError: DriverReplyError } = require("ioredis");
const { shareClass } = require("./copies.js");
const { Socket } = require("./socket.js");

const OPTIONS = {
  lazyConnect: true,
  enableOfflineQueue: false,
  autoResendUnfulfilledCommands: false,
  retryStrategy: null,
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

/** An error reply of the server. */
class ReplyError extends Error {
  name = "ReplyError";
}
shareClass("ReplyError", ReplyError);

/** Gives ioredis the open socket of the option `stream`. */
class OpenConnector extends AbstractConnector {
  constructor({ stream }) {
    // A paused node never answers a graceful close, so the connector does not wait for that.
    super(0);
    this.stream = stream;
  }

  async connect() {
    return this.stream;
  }
}

class Connection {
  #tls;
  #socket = new Socket();
  /** The client exists once the socket is open. */
  #client;
  /** Only the event `error` names the reason why a connection has closed. */
  #failure;

  /** `tls` has the options of `tls.connect`, or is undefined. */
  constructor(address, tls) {
    this.address = address;
    this.#tls = tls;
  }

  async open({ username, password, database }) {
    const { host, port } = splitAddress(this.address);
    const stream = await this.#socket.open(host, port, this.#tls);
    this.#client = new Redis({ ...OPTIONS, host, port, stream, Connector: OpenConnector });
    this.#client.on("error", (error) => (this.#failure ??= error));
    await this.#client.connect().catch((error) => this.#rethrow(error));
    // An open connection must not keep the process alive. The timeout of a running command does.
    stream.unref();
    if (username || password) await this.send(["AUTH", username || "default", password]);
    if (database !== 0) await this.send(["SELECT", String(database)]);
  }

  get isOpen() {
    return this.#client?.status === "ready" && this.#client.stream.writable;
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
    if (this.isOpen) this.#client.disconnect();
    else this.reset();
  }

  /** Closes the connection so that an unanswered command cannot arrive later, when the network works again. */
  reset() {
    this.#socket.reset();
  }

  /** ioredis attaches the command to an error reply. Logging that error would print a password, a key or a result. */
  #rethrow(error) {
    throw error instanceof DriverReplyError ? new ReplyError(error.message) : (this.#failure ?? error);
  }
}

module.exports = { Connection, ReplyError, joinAddress, splitAddress };
