// Finds the primary for a key, in a cluster or among shards.
//
// Routes are `{ ranges, nodes }`. A range is `{ first, last, primary }`, and a cluster has a single one.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { ReplyError, joinAddress, splitAddress } = require("./connection.js");
const { CommandFailure } = require("./failure.js");
const { TIMED_OUT, within } = require("./timeout.js");

const SLOTS = 16384;
/** After this time without an answer, a search asks the next node too. */
const HEAD_START_MS = 100;
/** Searches are this far apart, so that an outage does not flood the other nodes. */
const SEARCH_PAUSE_MS = 50;

class Router {
  #seeds;
  #readRoutes;
  #timeoutMs;
  #routes = { ranges: [], nodes: [] };
  /** The addresses whose connection has failed or closed since the last successful search. */
  #suspects = new Set();
  /** All callers share the running search. */
  #search;
  #pauseEnd = 0;

  /** `readRoutes(address)` asks one node. */
  constructor(seeds, readRoutes, timeoutMs) {
    this.#seeds = seeds;
    this.#readRoutes = readRoutes;
    this.#timeoutMs = timeoutMs;
  }

  primary(key) {
    return this.primaryOfSlot(slotOf(Buffer.from(key)));
  }

  /** Only a key of a suspect node waits for a search, so a dead shard does not delay the other shards. */
  async primaryOfSlot(slot) {
    const find = () => this.#routes.ranges.find(({ first, last }) => first <= slot && slot <= last)?.primary;
    const known = find();
    if (known !== undefined && !this.#suspects.has(known)) return known;
    await this.#searchOnce();
    return find() ?? this.#fail(new Error(`the slot ${slot} has no primary`));
  }

  /** Returns one slot of each shard, which still leads to that shard after a failover. The known routes may lack a new shard. */
  async listShards() {
    await this.#searchOnce();
    return [...new Map(this.#routes.ranges.map(({ first, primary }) => [primary, first])).values()];
  }

  suspect(address) {
    this.#suspects.add(address);
  }

  #searchOnce() {
    return (this.#search ??= this.#refresh().finally(() => (this.#search = undefined)));
  }

  async #refresh() {
    if (performance.now() < this.#pauseEnd) await sleep(this.#pauseEnd - performance.now());
    try {
      this.#routes = await this.#askInTurn(this.#candidates());
      this.#suspects.clear();
    } finally {
      this.#pauseEnd = performance.now() + SEARCH_PAUSE_MS;
    }
  }

  /** The order is random, because a node's answer can stay stale. Suspects come last, because a primary that is cut off still names itself. */
  #candidates() {
    const addresses = [...new Set([...this.#seeds, ...this.#routes.nodes])];
    const ranked = addresses.map((address) => ({ address, rank: Number(this.#suspects.has(address)) + Math.random() }));
    return ranked.sort((a, b) => a.rank - b.rank).map(({ address }) => address);
  }

  /** Returns the first answer. While a paused node is silent, it asks the nodes again at growing intervals. */
  async #askInTurn(addresses) {
    const end = performance.now() + this.#timeoutMs;
    const [asked, failures] = [[], []];
    while (performance.now() < end) {
      const round = Math.floor(asked.length / addresses.length);
      const asking = this.#readRoutes(addresses[asked.length % addresses.length]);
      asking.catch((failure) => failures.push(failure));
      asked.push(asking);
      const first = Promise.any(asked);
      // In the first round, a node that fails passes its turn at once.
      const turn = asked.length < addresses.length ? Promise.race([first, asking]) : first;
      const routes = await within(Math.min(HEAD_START_MS * 2 ** round, end - performance.now()), turn).catch(() => TIMED_OUT);
      if (routes !== TIMED_OUT) return routes;
      if (failures.length >= Math.max(asked.length, addresses.length)) break;
    }
    // A rejected login or certificate says more than an unreachable node.
    const failure = failures.find(({ cause }) => cause instanceof ReplyError) ?? failures.find(({ cause }) => !cause?.syscall) ?? failures[0];
    return this.#fail(failure ?? new Error(`no answer within ${this.#timeoutMs} ms`));
  }

  /** The caller's own command has not been sent. */
  #fail(error) {
    const search = `no primary among ${this.#seeds.join(", ")}`;
    if (error instanceof CommandFailure) throw new CommandFailure(error.cause, { sent: false, address: `${error.address}; ${search}` });
    throw new CommandFailure(error, { sent: false, address: search });
  }
}

async function readPrimary(ask, address, clusterName) {
  const reply = await ask(address, ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", clusterName]);
  if (!reply) {
    const advice = "unless a failover is running or a pair lacks its replica, check that name";
    throw new Error(`${address} knows no primary of the cluster "${clusterName}"; ${advice}`);
  }
  const primary = joinAddress(String(reply[0]), String(reply[1]));
  // The node may still name a paused primary.
  await ask(primary, ["DEPLOYMENT"]);
  return { ranges: [{ first: 0, last: SLOTS - 1, primary }], nodes: [primary] };
}

async function readSlots(ask, address) {
  const reply = await ask(address, ["CLUSTER", "SLOTS"]);
  if (reply.length === 0) throw new Error(`${address} knows no slots; run idemctl shards create`);
  const addressOf = ([host, port]) => joinAddress(String(host), port);
  return {
    ranges: reply.map(([first, last, primary]) => ({ first, last, primary: addressOf(primary) })),
    nodes: reply.flatMap((range) => range.slice(2).map(addressOf)),
  };
}

/** The reply is `MOVED slot host:port`, and may have an IPv6 host without brackets. */
function movedTo(message) {
  const { host, port } = splitAddress(message.split(" ").at(-1));
  return joinAddress(host, port);
}

/** Computes the CRC-16/XMODEM of the key or its hash tag, as Redis Cluster does. */
function slotOf(key) {
  const open = key.indexOf("{");
  const close = open < 0 ? -1 : key.indexOf("}", open);
  let crc = 0;
  for (const byte of close > open + 1 ? key.subarray(open + 1, close) : key) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS;
}

module.exports = { Router, movedTo, readPrimary, readSlots };
