// The hold of a running attempt, and its renewal.
//
// * The local hold ends before the server's hold. A lost hold is lost for good.
// * Each decision reads the clock, because a blocked event loop or a paused process makes timers late.
// * No timer outlives `end()`.
"use strict";

const { HoldLostError } = require("./errors.js");
const { pauseMs, setAlarm } = require("./timeout.js");

class Hold {
  #settler;
  #attempt;
  /** The operation's hold for a step, and otherwise this hold. It has the signal, and limits the renewal. */
  #root;
  #controller = new AbortController();
  /** The callbacks of `outlasts`. Adding a listener to a signal scans all others, which is quadratic for concurrent steps. */
  #onLoss = new Set();
  #marginMs;
  /** The time of the signal, and the time after which no EXTEND is sent. */
  #lossAt;
  #renewalEnd;
  #hasEnded = false;
  #lastError;
  #cancelLoss;
  #cancelRenewal;

  constructor(settler, attempt, root) {
    const { holdMs, renewForMs, holdEnd } = attempt;
    this.#settler = settler;
    this.#attempt = attempt;
    this.#root = root ?? this;
    this.#marginMs = renewForMs > 0 ? holdMs / 20 : 0;
    this.#renewalEnd = holdEnd - holdMs + renewForMs;
    this.#startAt(holdEnd - holdMs);
    // The timer has not fired yet just after a pause of the process.
    this.#controller.signal.throwIfAborted = () => {
      if (this.isLost) this.lose();
      AbortSignal.prototype.throwIfAborted.call(this.signal);
    };
  }

  get signal() {
    return this.#root.#controller.signal;
  }

  get isLost() {
    return this.signal.aborted || performance.now() >= Math.min(this.#lossAt, this.#root.#lossAt);
  }

  /** Signals the work, also that of the operation and of its other steps. */
  lose(cause = this.#lastError) {
    this.#root.#controller.abort(new HoldLostError({ cause }));
    for (const onLoss of this.#root.#onLoss) onLoss();
  }

  /** Resolves to true when `working` settles, or to false at the signal. */
  outlasts(working) {
    return new Promise((resolve) => {
      const onLoss = () => resolve(false);
      const onEnd = () => (this.#root.#onLoss.delete(onLoss), resolve(true));
      if (this.signal.aborted) onLoss();
      this.#root.#onLoss.add(onLoss);
      working.then(onEnd, onEnd);
    });
  }

  end() {
    this.#hasEnded = true;
    this.#cancelLoss?.();
    this.#cancelRenewal?.();
  }

  #startAt(start) {
    const { holdMs, renewForMs } = this.#attempt;
    this.#lossAt = start + holdMs - this.#marginMs;
    this.#cancelLoss?.();
    this.#cancelLoss = setAlarm(this.#lossAt, () => this.lose());
    if (renewForMs > 0) this.#cancelRenewal = setAlarm(start + holdMs / 3, () => this.#renew(0));
  }

  #mayRenew() {
    return !this.#hasEnded && !this.#root.#hasEnded && !this.isLost && performance.now() <= this.#root.#renewalEnd;
  }

  async #renew(failures) {
    if (!this.#mayRenew()) return;
    const start = performance.now();
    const reply = await this.#settler.extend(this.#attempt, () => this.#mayRenew()).catch((error) => error);
    if (this.#hasEnded || this.isLost || reply === undefined) return;
    if (reply === false) return this.lose(new Error("the server refused EXTEND: the record was deleted or resolved, or its hold has ended"));
    this.#lastError = reply === true ? undefined : reply;
    if (reply === true) return this.#startAt(start);
    if (reply.isFinal) {
      this.#renewalEnd = -Infinity;
      return this.#settler.warnOnce(`EXTEND failed, so the hold is no longer renewed: ${reply.message}`);
    }
    this.#cancelRenewal = setAlarm(performance.now() + pauseMs(failures), () => this.#renew(failures + 1));
  }
}

module.exports = { Hold };
