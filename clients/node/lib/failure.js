// Why a command has failed, and what its sender may do next.
"use strict";

const { ReplyError } = require("./connection.js");

/** After these error replies, another node may be the primary, or only a new connection can log in. */
const RECONNECT_AFTER = ["READONLY", "NOREPLICAS", "LOADING", "CLUSTERDOWN", "MOVED", "NOAUTH"];
/** After these error replies, a later BEGIN can succeed. */
const RETRY_AFTER = ["READONLY", "NOREPLICAS", "MISCONF", "LOADING", "CLUSTERDOWN", "MOVED"];
/** For other commands than BEGIN, these error replies count as no reply. */
const TRANSIENT = ["READONLY", "OOM", "MISCONF", "NOREPLICAS", "LOADING", "MASTERDOWN", "CLUSTERDOWN", "MOVED", "NOAUTH", "IOERR"];
/** The next step for an error reply. */
const ADVICE = [
  [/^NOTLS /, "; use rediss://"],
  [/^NOPERM /, "; give the user this command, and a key pattern that matches the prefix"],
  [/^READONLY /, "; unless a failover is running, use the primary's address, or the option clusterName for a pair or a cluster"],
  [/^MOVED /, "; for shards, use the option shards"],
];

class CommandFailure extends Error {
  name = "CommandFailure";

  /** `sent` is false if the failure came before the command, for example at the login. */
  constructor(cause, { sent, address }) {
    const advice = ADVICE.find(([pattern]) => pattern.test(cause.message))?.[1] ?? "";
    super(`${cause.message || cause.code} (store: ${address})${advice}`, { cause });
    const isReply = cause instanceof ReplyError;
    // Redis gives this refusal no code, and its text is fixed.
    const isRefusedConnection = cause.message?.startsWith("ERR max number of clients");
    const word = isReply && !isRefusedConnection ? cause.message.split(" ")[0] : undefined;
    this.address = address;
    /** The first word of the server's error reply, if there was one. */
    this.reply = sent ? word : undefined;
    this.allowsRetry = word === undefined || RETRY_AFTER.includes(word);
    this.needsReconnect = this.reply === undefined || RECONNECT_AFTER.includes(this.reply);
    this.isFinal = this.reply !== undefined && !TRANSIENT.includes(this.reply);
    this.mayHaveRun = sent && !isReply;
  }
}

module.exports = { CommandFailure };
