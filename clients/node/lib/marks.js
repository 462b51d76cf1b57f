// The owner of an attempt. Its marks tell idemctl and later attempts how to treat a record. Only this module writes and reads them.
//
//   idemd1:[enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN@HOST:PID[-forgotten]
"use strict";

const { randomBytes } = require("node:crypto");
const { hostname } = require("node:os");

/** The server appends this to the owner of a record that stands for an operation that it may have forgotten. */
const FORGOTTEN_SUFFIX = "-forgotten";
/** The server allows 128 bytes, and needs room for its suffix. */
const OWNER_BYTES_MAX = 118;
const TOKEN_BYTES = 16;
/** A shortened host keeps its end, which tells the pods of one deployment apart. */
const HOST_END_BYTES = 10;
/** Marks count only in an owner that has the whole format, because another client's owner can contain any text. */
const FORMAT = /^idemd1:(?:enc-(?<ring>[0-9a-f]{8})-)?(?<http>http-|http-gateway-)?(?<repeatable>repeatable-)?[0-9a-f]{32}@[A-Za-z0-9._-]+:[0-9]{1,10}(?:-forgotten)?$/;

/** Replaces each byte that the format does not allow. */
const cleanHost = (name) => Buffer.from(name).toString("latin1").replace(/[^A-Za-z0-9._-]/g, "_") || "unknown";

function readHost() {
  try {
    return cleanHost(hostname());
  } catch {
    return "unknown";
  }
}

const HOST = readHost();

/** `host` is a result of `cleanHost`. */
function formatOwner({ encryptionKey, isHttp, repeatForMs }, token, host, pid) {
  const encrypted = encryptionKey ? `enc-${encryptionKey.ringId}-` : "";
  const http = isHttp ? "http-" : "";
  const repeatable = repeatForMs !== undefined ? "repeatable-" : "";
  const start = `idemd1:${encrypted}${http}${repeatable}${token}@`;
  const end = `:${pid}`;
  const room = OWNER_BYTES_MAX - start.length - end.length;
  if (host.length <= room) return start + host + end;
  return `${start}${host.slice(0, room - HOST_END_BYTES - 2)}..${host.slice(-HOST_END_BYTES)}${end}`;
}

/** Random bytes for the next tokens. One call of `randomBytes` for each token would cost noticeable CPU time. */
let unused = Buffer.alloc(0);

function newToken() {
  if (unused.length === 0) unused = randomBytes(256 * TOKEN_BYTES);
  const token = unused.toString("hex", 0, TOKEN_BYTES);
  unused = unused.subarray(TOKEN_BYTES);
  return token;
}

/** Returns the owner for a new attempt at `record`. */
const newOwner = (record) => formatOwner(record, newToken(), HOST, process.pid);

const marksOf = (owner) => FORMAT.exec(String(owner))?.groups ?? {};
const hasHttpMark = (owner) => marksOf(owner).http !== undefined;
const isRepeatable = (owner) => marksOf(owner).repeatable !== undefined;
const ringIdOf = (owner) => marksOf(owner).ring;
const isForgotten = (owner) => String(owner).endsWith(FORGOTTEN_SUFFIX);

module.exports = { FORGOTTEN_SUFFIX, cleanHost, formatOwner, hasHttpMark, isForgotten, isRepeatable, newOwner, ringIdOf };
