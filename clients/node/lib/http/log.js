// The adapter's warnings. A line leads an operator to a record, and says nothing about the customer.
"use strict";

/** An outage of the store fails every request. */
const LINES_PER_SECOND_MAX = 10;

class Log {
  /** The times of the latest lines, the oldest first. */
  #times = [];
  #dropped = 0;

  /** `reason` must not quote the request or an error of the application. */
  warn(storageKey, route, reason) {
    const now = performance.now();
    this.#times = this.#times.filter((time) => now - time < 1000);
    if (this.#times.length >= LINES_PER_SECOND_MAX) {
      this.#dropped++;
      return;
    }
    const dropped = this.#dropped > 0 ? ` (${this.#dropped} earlier warnings were dropped)` : "";
    this.#times.push(now);
    this.#dropped = 0;
    process.emitWarning(`idemd: route ${route}, key ${storageKey}: ${reason}${dropped}`);
  }
}

module.exports = { Log };
