// Asks the nodes in turn, without waiting for a paused one.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { TIMED_OUT, within } = require("./timeout.js");

/** After this time without an answer, the next node is asked too. */
const HEAD_START_MS = 100;
const POLL_MS = 50;

/** Starts `tasks` in order, and resolves to the first success. Otherwise rejects with an AggregateError. */
async function firstSuccess(tasks) {
  const started = [];
  for (const task of tasks) {
    started.push(task());
    const value = await within(HEAD_START_MS, Promise.any(started)).catch(() => TIMED_OUT);
    if (value !== TIMED_OUT) return value;
  }
  return Promise.any(started);
}

/** A driver for the primary of a cluster. Each of `sentinels` has an `address`, and `create()` returns a driver that asks only that node. */
class PrimarySearch {
  #sentinels;
  #drivers = new Set();
  /** The last failure of each sentinel, with the address of the primary that it named. */
  #failures = new Map();
  #isOver = false;
  #found;

  constructor(sentinels) {
    this.#sentinels = sentinels;
  }

  async connect() {
    try {
      await firstSuccess(this.#sentinels.map((sentinel) => () => this.#poll(sentinel)));
    } catch {
      throw this.#failure()?.error ?? new Error("the search for the primary has ended");
    }
  }

  /** During a failover, a node names no primary. It is asked again while another node has not answered. */
  async #poll(sentinel) {
    while (!this.#isOver) {
      const driver = sentinel.create();
      this.#drivers.add(driver);
      try {
        await driver.connect();
        if (this.#isOver) break;
        this.#drivers.delete(driver);
        this.#stop();
        return (this.#found = driver);
      } catch (error) {
        if (this.#isOver) break;
        this.#failures.set(sentinel, { error, primary: driver.address() });
        this.#drivers.delete(driver);
        driver.close();
      }
      if (this.#failures.size === this.#sentinels.length) this.#stop();
      else await sleep(POLL_MS);
    }
    throw new Error("stopped");
  }

  /** An error of the primary, such as a rejected password, says more than an unreachable sentinel. */
  #failure() {
    const failures = [...this.#failures.values()];
    return failures.find(({ primary }) => primary) ?? failures[0];
  }

  #stop() {
    this.#isOver = true;
    for (const driver of this.#drivers) driver.close();
    this.#drivers.clear();
  }

  address() {
    return this.#found?.address() ?? this.#failure()?.primary ?? `no primary among ${this.#sentinels.map(({ address }) => address).join(", ")}`;
  }

  isReady() {
    return this.#found.isReady();
  }

  send(command) {
    return this.#found.send(command);
  }

  close() {
    this.#stop();
    this.#found?.close();
  }
}

module.exports = { PrimarySearch, firstSuccess };
