// Fingerprints and derived ids that are equal in all languages.
"use strict";

const { createHash } = require("node:crypto");
const { InvalidError } = require("./errors.js");
const { toPlain } = require("./json.js");
const validate = require("./validate.js");

function sha256(...parts) {
  return parts.reduce((hash, part) => hash.update(part), createHash("sha256")).digest();
}

/** `JSON.stringify` puts integer-like keys first. */
function sortedJson(value) {
  if (value === undefined) throw new InvalidError("digest accepts undefined only as a property; check the names of the fields, or pass null");
  if (typeof value === "string" && !value.isWellFormed()) throw new InvalidError("digest cannot encode a string with a lone surrogate");
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map(sortedJson).join()}]`;
  // UTF-8 has the order of code points, and UTF-16 does not.
  const entries = Object.entries(value).sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  return `{${entries.flatMap(([name, item]) => (item === undefined ? [] : `${sortedJson(name)}:${sortedJson(item)}`)).join()}}`;
}

function digest(value) {
  return sha256(validate.isText(value) ? value : sortedJson(toPlain(value))).toString("hex");
}

/** Returns a UUID of version 8. `parts` identify the operation. */
function derive(name, ...parts) {
  validate.name(name);
  const bytes = sha256("derive\0", name, ...parts.flatMap((part) => ["\0", part]));
  bytes[6] = (bytes[6] & 0x0f) | 0x80;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

module.exports = { derive, digest };
