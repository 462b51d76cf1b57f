// Resolves the abandoned operations of one name, which no caller may ever retry. index.d.ts documents the API.
//
// A sweep only completes, and never sends BEGIN or ABORT. An operation that must run again thus stays abandoned until its own call
// frees it, and a crash of the sweep loses nothing.
"use strict";

const { isUtf8 } = require("node:buffer");
const { warnFailure } = require("./callback.js");
const { CallbackFailed, InvalidError, StoreError, unavailable, withKey } = require("./errors.js");
const { prefixPattern } = require("./glob.js");
const { hasHttpMark, isForgotten, isRepeatable, ringIdOf } = require("./marks.js");
const { noteExit } = require("./nesting.js");

/**
 * A record of a scan.
 * @typedef {object} Found
 * @property {Buffer} key The key with its prefix.
 * @property {Buffer} fingerprint
 * @property {Buffer} owner
 * @property {Date} since
 * @property {number | undefined} ageMs By the server's clock.
 * @property {{ note: string }} label
 */

/**
 * @typedef {object} Sweep
 * @property {InstanceType<typeof import("./confirmer.js").Confirmer>} confirmer
 * @property {Buffer} prefix
 * @property {string} name
 * @property {(ringId: string | undefined) => boolean} acceptsRing Whether the executor's calls accept a record with that key ring, or with none.
 * @property {number} repeatForMs
 * @property {(key: string, found: Found) => Promise<{ action: string, value?: unknown }>} settle Asks the resolver and stores its value, as a call does.
 */

/** @typedef {import("../index.js").SweepReport<unknown>} Report */

/**
 * Yields a report for each operation, and holds one page of records at a time.
 * @param {Sweep} sweep
 * @returns {AsyncGenerator<Report, void>}
 */
async function* sweepAll(sweep) {
  const { confirmer, prefix, name } = sweep;
  const pattern = prefixPattern(prefix);
  for (const shard of await confirmer.listShards().catch(unavailable)) {
    let cursor = "0";
    do {
      const page = await confirmer.scan(shard, { cursor, pattern, name }).catch(unavailable);
      cursor = page.cursor;
      for (const found of page.records) {
        if (!prefix.equals(found.key.subarray(0, prefix.length))) continue;
        const report = await confirmer.track(sweepOne(sweep, found));
        if (report) yield report;
      }
    } while (cursor !== "0");
  }
}

/**
 * Resolves to undefined if the operation no longer needs the sweep. Rejects only if the store has failed.
 * @param {Sweep} sweep
 * @param {Found} found
 * @returns {Promise<Report | undefined>}
 */
async function sweepOne({ confirmer, prefix, acceptsRing, repeatForMs, settle }, found) {
  // The work's own result is better than a resolver's.
  if (confirmer.isConfirming(found.key)) return undefined;
  const key = found.key.toString("utf8", prefix.length);
  const { note } = found.label;
  try {
    checkForm(found, prefix, acceptsRing);
    if (needsItsCall(found, repeatForMs)) return { key, note, outcome: "run_again" };
    const { action, value } = await settle(key, found);
    if (action === "complete") return { key, note, outcome: "completed", value };
    if (action === "runAgain") return { key, note, outcome: "run_again" };
    return action === "unknown" ? { key, note, outcome: "unknown" } : undefined;
  } catch (failure) {
    const error = failure instanceof CallbackFailed ? failure.error : withKey(failure, key, found.key);
    if (failure instanceof StoreError) throw error;
    noteExit(error);
    warnFailure(`the sweep has failed to resolve the key ${JSON.stringify(String(found.key))}`, error);
    return { key, note, outcome: "failed", error };
  }
}

/**
 * Throws unless this executor can store a result that the operation's own callers can read.
 * @param {Found} found
 * @param {Buffer} prefix
 * @param {Sweep["acceptsRing"]} acceptsRing
 */
function checkForm({ key, owner }, prefix, acceptsRing) {
  if (hasHttpMark(owner)) throw new InvalidError("the record belongs to an HTTP route, which cannot replay a worker's value; use idemctl resolve");
  if (!acceptsRing(ringIdOf(owner))) throw new InvalidError("the operation's key ring is not this executor's; sweep with the settings of its calls");
  if (!isUtf8(key.subarray(prefix.length))) throw new InvalidError("the key is not UTF-8, so a sweep cannot name it; repeat its call, or use idemctl resolve");
}

/**
 * A forgotten operation may never have begun, and repeatable work may have further effects to finish.
 * @param {Found} found
 * @param {number} repeatForMs
 * @returns {boolean}
 */
function needsItsCall({ owner, ageMs }, repeatForMs) {
  return isForgotten(owner) || (isRepeatable(owner) && ageMs !== undefined && ageMs < repeatForMs);
}

module.exports = { sweepAll };
