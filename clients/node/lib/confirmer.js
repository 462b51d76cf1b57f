// Sends the commands of an attempt, and repeats those whose reply is lost. The executor and the middleware both use it.
//
// * It repeats BEGIN only with RETRYABLE. When it gives up an owner token whose BEGIN was unanswered, it sends ABORT.
// * It repeats COMPLETE and ABORT until the server replies, and for at most one retention.
// * It never sends ABORT after COMPLETE, or for a takeover, which is an attempt whose BEGIN had REPEAT.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { isRepeatable, newOwner } = require("./marks.js");
const { Retrier } = require("./retrier.js");
const { Store } = require("./store.js");
const { TIMED_OUT, pauseMs, within } = require("./timeout.js");
const validate = require("./validate.js");

const WAITING_OPERATIONS_MAX = 1024;
const WAITING_BYTES_MAX = 64 * 1024 * 1024;
const JOB_OVERHEAD_BYTES = 1024;
/** ABORT is repeated 1, 3 and 10 s after its first reply, because an unanswered BEGIN may still be on its way. */
const LATE_BEGIN_PAUSES_MS = [1000, 2000, 7000];
/** This outlasts a restart of a single server, and a failover. */
const RETRY_FOR_MS = 15_000;
const RETRY_MS_MIN = 25;
const RETRY_MS_MAX = 500;
const WARNINGS_MAX = 100;
const TOO_LATE = "the reply to BEGIN arrived too late in the hold";
/** After "run again", BEGIN can find that the server may have forgotten a later attempt. A call then asks its resolver again. */
const RESOLUTIONS_MAX = 2;

/** The caller may have stopped waiting, so only this warning names the operation to a person who looks for a second effect. */
function warnDropped({ key, isHttp }, reason) {
  const named = isHttp ? "" : ` (key ${JSON.stringify(String(key))})`;
  process.emitWarning(`idemd: the work ran, but its result was dropped: ${reason}; another attempt may have run the work too, or may still run it${named}`);
}

/** Work needs half of its hold, so that its request to a provider is over before another attempt can take the operation. */
const isTooLate = ({ holdEnd, holdMs }) => performance.now() >= holdEnd - holdMs / 2;

const attemptOf = (operation, owner) => ({ ...operation, owner, deadline: performance.now() + operation.retentionMs });

class Confirmer {
  #store;
  #confirmForMs;
  #retryForMs;
  #waitMs;
  #retrier = new Retrier();
  /** Each COMPLETE and ABORT that has not ended, and those among them that wait for a repeat. */
  #jobs = new Set();
  #waiting = new Set();
  #waitingBytes = 0;
  #tasks = new Set();
  #warned = new Set();

  constructor(store, { confirmForMs, retryForMs, waitMs }) {
    this.#store = new Store(store);
    this.#confirmForMs = confirmForMs;
    this.#retryForMs = validate.period("retryForMs", retryForMs ?? RETRY_FOR_MS);
    this.#waitMs = validate.period("waitMs", waitMs);
  }

  get waiting() {
    return { operations: this.#waiting.size, bytes: this.#waitingBytes };
  }

  /**
   * Sends BEGIN for `{ key, fingerprint, retentionMs, holdMs, isKept, ageMs, repeatForMs, label }`. The state `acquired` comes with an `attempt`.
   * The executor adds `wantsFence`, and the middleware adds `isHttp` and `isSliding`.
   */
  async begin(operation) {
    const waitEnd = performance.now() + this.#waitMs;
    const ask = () => this.#askOrTakeOver(operation);
    for (let pauses = 0; ; pauses++) {
      const reply = await ask();
      const leftMs = waitEnd - performance.now();
      if (reply.state !== "pending" || leftMs <= 0) return reply;
      await sleep(Math.min(pauseMs(pauses), leftMs));
      if (leftMs <= pauseMs(pauses)) return ask();
    }
  }

  /** Each REPEAT follows its own `abandoned`. During a wait, older code can acquire the operation and abandon it. */
  async #askOrTakeOver(operation) {
    const reply = await this.#ask(operation, performance.now() + this.#retryForMs);
    if (reply.state !== "abandoned" || operation.repeatForMs === undefined) return reply;
    // An attempt without the mark may have charged without the provider's key.
    if (!isRepeatable(reply.owner)) return reply;
    return this.#beginWithNewToken({ ...operation, isTakeover: true }, performance.now() + this.#retryForMs);
  }

  async #ask(operation, retryEnd) {
    const jobs = [...this.#waiting];
    // An ABORT that only waits for a late BEGIN does not count. Otherwise calls would fail for 10 s after an outage.
    if (jobs.filter((job) => !job.answered).length >= WAITING_OPERATIONS_MAX || this.#waitingBytes >= WAITING_BYTES_MAX) {
      throw new Error("too many operations wait for the server");
    }
    const own = jobs.filter((job) => job.key.equals(operation.key));
    const reply = await this.#beginWithNewToken(operation, retryEnd);
    if (own.length === 0 || reply.state === "acquired" || reply.state === "completed") return reply;
    // The record may belong to an unconfirmed attempt of this process. Confirming it now lets this retry succeed.
    return Promise.all(own.map((job) => job.send())).then(
      () => this.#beginWithNewToken(operation, retryEnd),
      () => (reply.state === "conflict" ? reply : { state: "pending" }),
    );
  }

  async #beginWithNewToken(operation, retryEnd) {
    const attempt = { ...operation, owner: newOwner(operation), retryable: this.#retryForMs > 0, unanswered: false };
    const { reply, error, repeated } = await this.#beginUntilAnswered(attempt, retryEnd);
    // The local deadline ends after the server's deadline.
    attempt.deadline = performance.now() + operation.retentionMs;
    if (reply?.state === "acquired" && !isTooLate(attempt)) {
      return { state: reply.state, attempt: { ...attempt, fence: reply.fence } };
    }
    if (reply?.state === "acquired" || (reply?.state === "abandoned" && String(reply.owner) === attempt.owner)) {
      // The grant is too late. Another worker may already have resolved the operation and begun anew.
      const aborting = this.abort(attempt);
      const mayAskAgain = repeated && (await aborting) !== undefined && performance.now() < retryEnd;
      if (mayAskAgain) return operation.isTakeover ? this.#askOrTakeOver({ ...operation, isTakeover: false }) : this.#ask(operation, retryEnd);
      throw new Error(TOO_LATE);
    }
    if (attempt.unanswered) this.abort(attempt);
    if (error) throw error;
    return reply;
  }

  async #beginUntilAnswered(attempt, retryEnd) {
    let sends = 0;
    const send = async () => {
      sends++;
      // The local hold starts before the first BEGIN that may have run, and thus before the server's hold.
      if (!attempt.unanswered) attempt.holdEnd = performance.now() + attempt.holdMs;
      try {
        return await this.#store.begin(attempt);
      } catch (error) {
        attempt.unanswered ||= error.mayHaveRun;
        throw error;
      }
    };
    try {
      return { reply: await this.#retrier.untilAnswered(send, retryEnd), repeated: sends > 1 };
    } catch (error) {
      return { error };
    }
  }

  /**
   * Runs `start()` at once if the attempt still has half of its hold, and otherwise gives up the attempt and calls `refuse(error)`.
   * `begin` has checked that too, but the work of another call may have blocked the event loop since then.
   */
  startInTime(attempt, start, refuse) {
    return isTooLate(attempt) ? this.abort(attempt).then(() => refuse(new Error(TOO_LATE))) : start();
  }

  /** Resolves to the fields of the record, or to undefined if it is no longer the pending record of `owner`. */
  async inspectAbandoned(record, owner) {
    const current = await this.#read(() => this.#store.inspect(record));
    return current?.isPending && current.owner.equals(owner) ? current : undefined;
  }

  listShards() {
    return this.#read(() => this.#store.listShards());
  }

  /** A cursor of another server process starts the scan again, so a failed step can be repeated after a restart or a failover. */
  scan(shard, step) {
    return this.#read(() => this.#store.scan(shard, step));
  }

  #read(send) {
    return this.#retrier.untilAnswered(send, performance.now() + this.#retryForMs);
  }

  /** Whether a COMPLETE or an ABORT for `key` has not ended. */
  isConfirming(key) {
    return this.#jobs.values().some((job) => job.key.equals(key));
  }

  /** Whether another attempt has the record, after COMPLETE was refused. Repeats INSPECT until the time `end`, and then resolves to false. */
  async isSuperseded(attempt, end) {
    let reason = "no reply";
    for (let pauses = 0; ; pauses++) {
      try {
        const record = await within(end - performance.now(), this.#store.inspect(attempt));
        if (record === TIMED_OUT) break;
        return record !== undefined && !record.owner.equals(Buffer.from(attempt.owner));
      } catch (error) {
        reason = error.message;
        if (error.isFinal || performance.now() + pauseMs(pauses) >= end) break;
        await sleep(pauseMs(pauses));
      }
    }
    process.emitWarning(`idemd: a result was not stored, and INSPECT could not show whether another attempt has the record: ${reason}`);
    return false;
  }

  /** Sends one EXTEND. Resolves to its reply, or to undefined if `isWanted()` is false once the connection is ready. */
  extend(attempt, isWanted) {
    return this.#store.extend(attempt, isWanted);
  }

  /** Completes the abandoned attempt of `owner`. Resolves to whether `result` is stored. */
  completeAbandoned(operation, owner, result) {
    return this.complete(attemptOf(operation, owner), result, () => {});
  }

  /** Aborts the abandoned attempt of `owner`. Calls `onAborted` if the server accepts that, even at a later repeat. */
  abortAbandoned(operation, owner, onAborted) {
    return this.abort(attemptOf(operation, owner), onAborted);
  }

  /**
   * Resolves to whether the result is stored. After `confirmForMs` it rejects, and the repeats continue.
   * `onDropped` gets the reason when the repeats end without success.
   */
  async complete(attempt, result, onDropped = (reason) => warnDropped(attempt, reason)) {
    let reason = "no reply";
    const command = () =>
      this.#store.complete(attempt, result).catch((error) => {
        reason = error.message;
        this.warnOnce(`COMPLETE failed: ${reason}`);
        throw error;
      });
    const repeating = this.#repeat(attempt, command, result.length, []);
    repeating.then(
      (stored) => stored || onDropped("the record has expired, or was deleted or resolved"),
      (error) => onDropped(error.message),
    );
    const stored = await within(this.#confirmForMs, this.track(repeating));
    if (stored === TIMED_OUT) throw new Error(`COMPLETE did not succeed within ${this.#confirmForMs} ms: ${reason}`);
    return stored;
  }

  /**
   * Resolves after the first try: to whether it removed the record, or to undefined if it failed.
   * Repeats continue in the background.
   */
  abort(attempt, onAborted = () => {}) {
    // The attempt before a takeover may have had its effect. ABORT would let the work run after `repeatForMs`.
    if (attempt.isTakeover) return Promise.resolve(false);
    // After several BEGINs, a late one can create the record again, so the reply 1 is not final.
    const mayReturn = attempt.unanswered && attempt.retryable;
    return new Promise((resolve) => {
      const command = async () => {
        const reply = this.#store.abort(attempt);
        resolve(reply.catch(() => undefined));
        const isAborted = await reply;
        if (isAborted) onAborted();
        return isAborted && !mayReturn;
      };
      this.track(this.#repeat(attempt, command, 0, attempt.unanswered ? [...LATE_BEGIN_PAUSES_MS] : [])).catch((error) => {
        this.warnOnce(`ABORT failed, so its record stays pending: ${error.message}`);
      });
    });
  }

  /** Makes `idle` wait for `task`. Returns a new promise, so that a rejection that the caller ignores is still reported. */
  track(task) {
    this.#tasks.add(task);
    return task.finally(() => this.#tasks.delete(task));
  }

  async idle() {
    // The pauses do not keep the process alive, but a caller that waits for them must.
    const keepAlive = setInterval(() => {}, 60_000);
    while (this.#tasks.size > 0) await Promise.allSettled(this.#tasks);
    clearInterval(keepAlive);
    this.#store.disconnect();
  }

  async #repeat(attempt, command, resultBytes, pausesAfterZeroMs) {
    const { key, isKept, retentionMs } = attempt;
    // A kept record does not expire, but the repeats must end to free their memory.
    const deadline = isKept ? performance.now() + retentionMs : attempt.deadline;
    const job = new Job(key, command, JOB_OVERHEAD_BYTES + key.length + resultBytes);
    this.#jobs.add(job);
    if (pausesAfterZeroMs.length > 0) this.#enlist(job);
    try {
      for (let retryMs = RETRY_MS_MIN; ; retryMs = Math.min(2 * retryMs, RETRY_MS_MAX)) {
        const reply = await job.send().catch((error) => error);
        const failed = reply instanceof Error;
        job.answered = !failed;
        const restMs = failed ? retryMs : pausesAfterZeroMs.shift();
        const leftMs = deadline - performance.now();
        if (failed && (leftMs <= 0 || reply.isFinal)) throw reply;
        if (reply === true || restMs === undefined || leftMs <= 0) return reply;
        this.#enlist(job);
        await job.pause(Math.min(restMs, leftMs));
      }
    } finally {
      this.#jobs.delete(job);
      if (this.#waiting.delete(job)) this.#waitingBytes -= job.bytes;
    }
  }

  #enlist(job) {
    if (!this.#waiting.has(job)) this.#waitingBytes += job.bytes;
    this.#waiting.add(job);
  }

  /** Emits each distinct message once, because repeats would flood the log. */
  warnOnce(message) {
    if (this.#warned.has(message) || this.#warned.size >= WARNINGS_MAX) return;
    this.#warned.add(message);
    process.emitWarning(`idemd: ${message}`);
  }
}

/** A repeatable command. Concurrent senders share one try. The reply `true` is final and ends a pause. */
class Job {
  answered = false;
  #command;
  #reply;
  #wake;

  constructor(key, command, bytes) {
    this.key = key;
    this.bytes = bytes;
    this.#command = command;
  }

  send() {
    return (this.#reply ??= this.#try());
  }

  async #try() {
    let done = false;
    try {
      return (done = await this.#command());
    } finally {
      if (done) this.#wake?.();
      else this.#reply = undefined;
    }
  }

  pause(ms) {
    return new Promise((resolve) => {
      this.#wake = resolve;
      setTimeout(resolve, ms).unref();
    });
  }
}

module.exports = { Confirmer, RESOLUTIONS_MAX, warnDropped };
