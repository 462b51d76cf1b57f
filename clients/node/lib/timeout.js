"use strict";

const TIMED_OUT = Symbol("timed out");
/** Above this delay of 24.8 days, `setTimeout` fires at once. A hold can be longer. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Waits for `promise`, or returns TIMED_OUT after `ms`. A later rejection counts as handled. */
function within(ms, promise) {
  let timer;
  const timeout = new Promise((resolve) => {
    const wait = (leftMs) => {
      if (leftMs > TIMER_MS_MAX) timer = setTimeout(wait, TIMER_MS_MAX, leftMs - TIMER_MS_MAX);
      else timer = setTimeout(resolve, Math.max(leftMs, 0), TIMED_OUT);
    };
    wait(ms);
  });
  return Promise.race([promise, timeout]).finally(() => clearTimeout(timer));
}

/** Like `within`, but rejects after `ms`. */
async function inTime(what, ms, promise) {
  const value = await within(ms, promise);
  if (value === TIMED_OUT) throw new Error(`no ${what} within ${ms} ms`);
  return value;
}

module.exports = { TIMED_OUT, inTime, within };
