// Finds the primary for a key among shards. The library reads the slot map and routes, but it sends no IDEM command.
//
// A cluster client queues and resends commands, so its errors do not show whether a BEGIN ran. The store therefore
// sends on its own connection to each primary.
"use strict";

const { firstSuccess } = require("./search.js");

/** While a shard is down, its calls cause at most one lookup in this time. */
const LOOKUP_PAUSE_MS = 100;
/** A lookup asks the nodes in this order. A primary that is cut off still names itself, so a failed node comes last. */
const RANKS = { redirected: 0, known: 1, seed: 2, failed: 3 };

class Router {
  #seeds;
  #readMap;
  /** `{ nodes, owner(key, slot) }`. A node is `{ address, seed, create() }`, and `readMap` accepts its `seed`. */
  #map;
  /** The ranks of the addresses that redirected or failed since the last lookup. */
  #suspects = new Map();
  #lookup;
  #pauseEnd = 0;

  constructor({ seeds, readMap }) {
    this.#seeds = seeds;
    this.#readMap = readMap;
  }

  /**
   * Only a key of a suspect node waits for a lookup, so a dead shard does not delay the other shards.
   * `slot` comes from MOVED and overrules the library. ioredis computes a wrong slot for a key such as `{}{a}`.
   */
  async owner(key, slot) {
    if (this.#map) {
      const node = await this.#map.owner(key, slot);
      const rank = this.#suspects.get(node.address);
      if (rank === undefined || (rank === RANKS.failed && performance.now() < this.#pauseEnd)) return node;
    }
    const error = await (this.#lookup ??= this.#lookUp().finally(() => {
      this.#lookup = undefined;
      this.#pauseEnd = performance.now() + LOOKUP_PAUSE_MS;
      this.#suspects.clear();
    }));
    if (!this.#map) throw error;
    return this.#map.owner(key, slot);
  }

  suspect({ address }, redirected) {
    this.#suspects.set(address, redirected ? RANKS.redirected : RANKS.failed);
  }

  /** Resolves to an error if no node has a map. The order within a rank is random, because a node's map can stay stale. */
  async #lookUp() {
    const known = (this.#map?.nodes ?? []).map(({ address, seed }) => [this.#suspects.get(address) ?? RANKS.known, seed]);
    const all = [...known, ...this.#seeds.map((seed) => [RANKS.seed, seed])].map(([rank, seed]) => [rank + Math.random(), seed]);
    try {
      this.#map = await firstSuccess(all.sort(([a], [b]) => a - b).map(([, seed]) => () => this.#readMap(seed)));
    } catch ({ errors }) {
      return errors.at(-1) ?? new Error("the cluster client has no node");
    }
  }
}

module.exports = { Router };
