// The marks in an owner, which tell idemctl and later attempts how to treat a record. Only this module writes and reads them.
//
//   [enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN[-forgotten]
"use strict";

const { randomBytes } = require("node:crypto");

/** The server appends this to the owner of a record that stands for an operation that it may have forgotten. */
const FORGOTTEN_SUFFIX = "-forgotten";
/** A mark counts only at its position, because another client's token can contain any text. */
const REPEATABLE = /^(enc-[0-9a-f]{8}-)?(http-|http-gateway-)?repeatable-/;
const HTTP = /^(enc-[0-9a-f]{8}-)?http-/;

/** Returns the owner for a new attempt at `record`. */
function newOwner({ encryptionKey, isHttp, repeatForMs }) {
  const encrypted = encryptionKey ? `enc-${encryptionKey.ringId}-` : "";
  const http = isHttp ? "http-" : "";
  const repeatable = repeatForMs !== undefined ? "repeatable-" : "";
  return encrypted + http + repeatable + randomBytes(16).toString("hex");
}

const hasHttpMark = (owner) => HTTP.test(String(owner));
const isRepeatable = (owner) => REPEATABLE.test(String(owner));
const isForgotten = (owner) => String(owner).endsWith(FORGOTTEN_SUFFIX);

module.exports = { FORGOTTEN_SUFFIX, hasHttpMark, isForgotten, isRepeatable, newOwner };
