"use strict";

const TIMED_OUT = Symbol("timed out");

/** Waits for `promise`, or returns TIMED_OUT after `ms`. A later rejection counts as handled. */
function within(ms, promise) {
  let timer;
  const timeout = new Promise((resolve) => (timer = setTimeout(resolve, Math.max(ms, 0), TIMED_OUT)));
  return Promise.race([promise, timeout]).finally(() => clearTimeout(timer));
}

module.exports = { TIMED_OUT, within };
