// The IDEM commands and their replies, on a RedisStore or a MemoryStore.
"use strict";

const { InvalidError } = require("./errors.js");
const { CommandFailure } = require("./failure.js");
const { readLabel } = require("./label.js");
const { isForgotten } = require("./marks.js");
const { MemoryStore } = require("./memory.js");
const { RedisStore } = require("./redis.js");

/** A later server may append further elements. */
const BEGIN_REPLY_LENGTHS_MIN = { acquired: 1, pending: 1, conflict: 1, completed: 2, abandoned: 3 };
const SCAN_COUNT = "1000";
/** A server gives these replies to an option that it does not know. */
const UNKNOWN_OPTION = /^ERR (syntax error|wrong number of arguments)/;

/** Gives a MemoryStore the methods and the errors of a RedisStore. */
function inMemory(store) {
  async function send(command, isWanted = () => true) {
    if (!isWanted()) return undefined;
    return store.send(command.map((word) => (typeof word === "function" ? word() : word))).catch((cause) => {
      throw new CommandFailure(cause, { sent: true, address: "memory" });
    });
  }
  return { send, listShards: async () => [0], sendToShard: (_shard, command) => send(command), disconnect() {} };
}

function open(store) {
  if (typeof store === "string") return new RedisStore(store);
  if (store instanceof RedisStore) return store;
  if (store instanceof MemoryStore) return inMemory(store);
  throw new InvalidError("the store must be a URL, a RedisStore or a MemoryStore; a client of a Redis library would resend commands");
}

class Store {
  #backend;

  constructor(store) {
    this.#backend = open(store);
  }

  disconnect() {
    this.#backend.disconnect();
  }

  /** With `wantsFence`, the state `acquired` comes with a `fence`. */
  async begin({ key, fingerprint, owner, retentionMs, holdMs, isKept, isSliding, ageMs, isTakeover, repeatForMs, retryable, wantsFence, label }) {
    const command = ["IDEM", key, "BEGIN", fingerprint, owner, String(retentionMs)];
    if (holdMs !== undefined) command.push("HOLD", String(holdMs));
    if (isKept) command.push("KEEP");
    if (isSliding) command.push("SLIDING");
    if (ageMs) command.push("AGE", () => String(ageMs()));
    if (isTakeover) command.push("REPEAT", String(repeatForMs));
    if (retryable) command.push("RETRYABLE");
    if (wantsFence) command.push("FENCE");
    // An empty name is sent too, so that an older server refuses every call alike.
    command.push("NAME", label?.name ?? "");
    if (label?.note) command.push("NOTE", label.note);
    const reply = await this.#backend.send(command).catch(explainOlderServer);
    const state = String(reply?.[0]);
    const hasFence = state === "acquired" && wantsFence;
    const isWellFormed = Array.isArray(reply) && reply.length >= (hasFence ? 2 : BEGIN_REPLY_LENGTHS_MIN[state]);
    if (!isWellFormed) throw unexpectedReply("BEGIN");
    if (hasFence) return { state, fence: BigInt(String(reply[1])) };
    if (state === "completed") return { state, result: reply[1] };
    if (state !== "abandoned") return { state };
    return { state, owner: reply[1], since: new Date(Number(String(reply[2]))), forgotten: isForgotten(reply[1]) };
  }

  async complete({ key, fingerprint, owner }, result) {
    return toBoolean("COMPLETE", await this.#backend.send(["IDEM", key, "COMPLETE", fingerprint, owner, result]));
  }

  async abort({ key, fingerprint, owner }) {
    return toBoolean("ABORT", await this.#backend.send(["IDEM", key, "ABORT", fingerprint, owner]));
  }

  async extend({ key, fingerprint, owner, holdMs }, isWanted) {
    const reply = await this.#backend.send(["IDEM", key, "EXTEND", fingerprint, owner, "HOLD", String(holdMs)], isWanted);
    return reply === undefined ? undefined : toBoolean("EXTEND", reply);
  }

  /** Resolves to undefined if the key has no record. */
  async inspect({ key }) {
    const reply = await this.#backend.send(["IDEM", key, "INSPECT"]);
    return reply === null ? undefined : toRecord("INSPECT", reply);
  }

  listShards() {
    return this.#backend.listShards();
  }

  /** Resolves to the next cursor, and to a page of abandoned records with their keys. */
  async scan(shard, { cursor, pattern, name }) {
    const command = ["IDEMSCAN", cursor, "MATCH", pattern, "NAME", name, "COUNT", SCAN_COUNT, "ABANDONED"];
    const reply = await this.#backend.sendToShard(shard, command).catch(explainOlderServer);
    if (!Buffer.isBuffer(reply?.[0]) || !Array.isArray(reply[1])) throw unexpectedReply("IDEMSCAN");
    const records = reply[1].map((fields) => toRecord("IDEMSCAN", fields));
    if (!records.every(({ key }) => Buffer.isBuffer(key))) throw unexpectedReply("IDEMSCAN");
    return { cursor: String(reply[0]), records };
  }
}

/** Only a pending record with KEEP has `createdAt` and `ageMs`, and only one with a hold has `since`. */
function toRecord(action, reply) {
  if (!Array.isArray(reply)) throw unexpectedReply(action);
  const fields = new Map();
  for (let index = 0; index < reply.length; index += 2) fields.set(String(reply[index]), reply[index + 1]);
  if (!Buffer.isBuffer(fields.get("owner"))) throw unexpectedReply(action);
  const dateOf = (name) => (fields.has(name) ? new Date(Number(fields.get(name))) : undefined);
  const createdAt = dateOf("created_ms");
  const serverNowMs = fields.get("deadline_ms") - fields.get("ttl_ms");
  return {
    key: fields.get("key"),
    isPending: String(fields.get("state")) === "pending",
    fingerprint: fields.get("fingerprint"),
    owner: fields.get("owner"),
    since: dateOf("hold_until_ms"),
    createdAt,
    ageMs: createdAt && serverNowMs - createdAt.getTime(),
    label: readLabel(fields.get("name"), fields.get("note")),
  };
}

function explainOlderServer(failure) {
  if (failure.reply === "ERR" && UNKNOWN_OPTION.test(failure.message)) {
    failure.message = `the server is older than this library; upgrade the idemd servers first: ${failure.message}`;
  }
  throw failure;
}

function toBoolean(action, reply) {
  if (reply !== 0 && reply !== 1) throw unexpectedReply(action);
  return reply === 1;
}

function unexpectedReply(action) {
  return Object.assign(new Error(`unexpected reply to ${action}; check that the server is idemd`), { mayHaveRun: true });
}

module.exports = { Store };
