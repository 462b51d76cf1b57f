// Repeats a command while the server is unavailable, and logs one warning for each outage.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { pauseMs } = require("./timeout.js");

/** @typedef {Error & { allowsRetry?: boolean, mayHaveRun?: boolean }} Failure */

class Retrier {
  #hasWarned = false;
  /** The commands that have failed, and are still repeated. While one shard is down, the answers of the others do not end its outage. */
  #repeating = 0;

  /**
   * Resolves to the reply of `send()`. Rejects with a failure that no repeat can cure, or with the last one at the time `end`.
   * @template T
   * @param {() => Promise<T>} send
   * @param {number} end A time of `performance.now()`.
   * @returns {Promise<T>}
   */
  async untilAnswered(send, end) {
    let reply;
    try {
      reply = await send();
    } catch (failure) {
      this.#repeating++;
      reply = await this.#repeat(send, end, /** @type {Failure} */ (failure)).finally(() => this.#repeating--);
    }
    if (this.#repeating === 0) this.#hasWarned = false;
    return reply;
  }

  /**
   * @template T
   * @param {() => Promise<T>} send
   * @param {number} end
   * @param {Failure} failure
   * @returns {Promise<T>}
   */
  async #repeat(send, end, failure) {
    if (failure.allowsRetry && !this.#hasWarned) {
      this.#hasWarned = true;
      process.emitWarning(`idemd: the server is unavailable, and calls wait for it for up to retryForMs: ${failure.message}`);
    }
    for (let pauses = 0; ; pauses++) {
      const leftMs = end - performance.now();
      if (!failure.allowsRetry || leftMs <= 0) throw failure;
      await sleep(Math.min(pauseMs(pauses), leftMs));
      // A timer can fire early, so the clock cannot show that the next try is the last one.
      if (leftMs <= pauseMs(pauses)) end = 0;
      try {
        return await send();
      } catch (next) {
        failure = /** @type {Failure} */ (next);
      }
    }
  }
}

module.exports = { Retrier };
