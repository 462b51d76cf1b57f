// Sends commands to a server, a cluster or shards, each at most once and with a timeout. Connects on demand, and only to one deployment.
"use strict";

const { Connection } = require("./connection.js");
const { shareClass } = require("./copies.js");
const { InvalidError } = require("./errors.js");
const { CommandFailure } = require("./failure.js");
const { Identity } = require("./identity.js");
const { Router, movedTo, readPrimary, readSlots } = require("./router.js");
const { inTime } = require("./timeout.js");
const { parseUrls } = require("./urls.js");
const validate = require("./validate.js");

/** The store closes a connection that was unused for this time, so applications need not close it. */
const UNUSED_MS = 10_000;
/** A relay can forget a silent connection without closing it, for example while this process is frozen. */
const SILENT_MS_MAX = 5000;
const SERVER_TIMEOUT_MS = 6000;
/** By default, a cluster replaces a paused primary after 2 s. */
const CLUSTER_TIMEOUT_MS = 2500;
const REDIRECTS_MAX = 5;

const DEFAULTS = {
  clusterName: undefined,
  shards: false,
  username: undefined,
  password: undefined,
  tls: undefined,
  deployment: undefined,
  timeoutMs: undefined,
};

function checkOptions(urls, options) {
  const { clusterName, shards, username, password, tls, deployment, timeoutMs } = validate.withDefaults(options, DEFAULTS);
  const { addresses, isTls, ...login } = parseUrls(urls);
  validate.type("shards", shards, "boolean");
  for (const [name, value] of Object.entries({ clusterName, username, password })) {
    if (value !== undefined) validate.type(name, value, "string");
  }
  if (clusterName === "") throw new InvalidError("clusterName is empty; pass the nodes' cluster-name");
  if (clusterName && shards) throw new InvalidError("pass either clusterName or shards");
  const hasFailover = shards || clusterName !== undefined;
  if (addresses.length > 1 && !hasFailover) throw new InvalidError("several URLs need the option clusterName or shards");
  if (tls !== undefined && !(isTls && typeof tls === "object")) throw new InvalidError("tls must be an object, and needs rediss:// URLs");
  return {
    addresses,
    clusterName,
    shards,
    login: { ...login, username: username ?? login.username, password: password ?? login.password },
    tls: isTls ? { ...tls } : undefined,
    identity: new Identity(deployment),
    timeoutMs: validate.duration("timeoutMs", timeoutMs ?? (hasFailover ? CLUSTER_TIMEOUT_MS : SERVER_TIMEOUT_MS)),
  };
}

class RedisStore {
  #settings;
  /** A single server has no router. */
  #router;
  /** Each node's link for new commands: a connection and its users. A replaced link stays open until its commands have ended. */
  #links = new Map();

  constructor(urls, options = {}) {
    this.#settings = checkOptions(urls, options);
    const { addresses, clusterName, shards, timeoutMs } = this.#settings;
    const ask = (address, command) => this.#sendTo(address, command, () => true);
    if (shards) this.#router = new Router(addresses, (address) => readSlots(ask, address), timeoutMs);
    if (clusterName) this.#router = new Router(addresses, (address) => readPrimary(ask, address, clusterName), timeoutMs);
  }

  /**
   * Sends a command whose second word is its key.
   * Connecting takes time, so `isWanted()` can still withdraw the command. The reply is then undefined.
   * For the same reason, a word can be a function, which is called just before the command is sent.
   */
  async send(command, isWanted = () => true) {
    // An unanswered BEGIN delays its call by a timeout, or fails it. The other commands can try an old connection.
    if (command[2] === "BEGIN") this.#dropSilent();
    if (!this.#router) return this.#sendTo(this.#settings.addresses[0], command, isWanted);
    this.#dropClosed();
    let address = await this.#router.primary(command[1]);
    for (let redirects = 0; ; redirects++) {
      try {
        return await this.#sendTo(address, command, isWanted);
      } catch (failure) {
        // A node that replies MOVED has not run the command.
        if (failure.reply !== "MOVED" || !this.#settings.shards || redirects === REDIRECTS_MAX) throw failure;
        address = movedTo(failure.cause.message);
      }
    }
  }

  /** Resolves to a `shard` for each primary. It searches for them again, because a former primary still answers IDEMSCAN. */
  async listShards() {
    return this.#router ? this.#router.listShards() : [0];
  }

  /** Sends a command without a key to the current primary of `shard`. */
  async sendToShard(shard, command) {
    this.#dropClosed();
    const address = this.#router ? await this.#router.primaryOfSlot(shard) : this.#settings.addresses[0];
    return this.#sendTo(address, command, () => true);
  }

  /** Closes each connection after its last command. The next command opens a new one. */
  disconnect() {
    for (const address of this.#links.keys()) this.#drop(address);
  }

  async #sendTo(address, command, isWanted) {
    this.#dropIfClosed(address);
    const link = this.#links.get(address) ?? this.#connect(address);
    const isCurrent = () => link === this.#links.get(address);
    link.commands++;
    let sent = false;
    try {
      await link.ready;
      if (!isWanted()) return undefined;
      const words = command.map((word) => (typeof word === "function" ? word() : word));
      sent = true;
      const sentAt = Date.now();
      const reply = await inTime("reply", this.#settings.timeoutMs, link.connection.send(words));
      // After a freeze, the process can read a reply that arrived long ago, so the time of the reply proves nothing.
      link.aliveAt = sentAt;
      return reply;
    } catch (cause) {
      const failure = new CommandFailure(cause, { sent, address });
      link.hasUnanswered ||= failure.mayHaveRun;
      if (failure.needsReconnect && isCurrent()) this.#drop(address);
      throw failure;
    } finally {
      link.commands--;
      if (isCurrent()) link.unused.refresh();
      else closeIfUnused(link);
    }
  }

  #connect(address) {
    const { tls, login, identity, timeoutMs } = this.#settings;
    const connection = new Connection(address, tls);
    const opening = connection.open(login).then(() => identity.check(connection));
    const link = { connection, commands: 0, wasReady: false, hasUnanswered: false, aliveAt: Date.now() };
    link.ready = inTime("connection", timeoutMs, opening).then(() => (link.wasReady = true));
    link.unused = setTimeout(() => this.#drop(address), UNUSED_MS).unref();
    this.#links.set(address, link);
    return link;
  }

  #dropClosed() {
    for (const address of this.#links.keys()) this.#dropIfClosed(address);
  }

  #dropIfClosed(address) {
    const link = this.#links.get(address);
    if (link?.wasReady && !link.connection.isOpen) this.#drop(address);
  }

  /**
   * A command in flight does not save a connection, because it may be an EXTEND that was sent after the freeze.
   * This uses the wall clock, because `performance.now()` stands still while the machine is suspended.
   */
  #dropSilent() {
    for (const [address, { aliveAt }] of this.#links) {
      if (Math.abs(Date.now() - aliveAt) > SILENT_MS_MAX) this.#drop(address);
    }
  }

  /** Without a connection, the store would miss a failover, so the node's next command first searches for the primary. */
  #drop(address) {
    const link = this.#links.get(address);
    clearTimeout(link.unused);
    closeIfUnused(link);
    this.#links.delete(address);
    this.#router?.suspect(address);
  }
}
shareClass("RedisStore", RedisStore);

/** A BEGIN that arrived after the last ABORT of its token would leave a pending record for work that never ran. */
function closeIfUnused({ commands, connection, hasUnanswered }) {
  if (commands > 0) return;
  if (hasUnanswered) connection.reset();
  else connection.close();
}

module.exports = { RedisStore };
