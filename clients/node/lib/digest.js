// Fingerprints that are equal in all languages.
"use strict";

const { createHash } = require("node:crypto");
const { isText } = require("./validate.js");

const ADVICE = "pass well-formed strings, numbers, booleans, null, arrays and plain objects";

function sha256(...parts) {
  return parts.reduce((hash, part) => hash.update(part), createHash("sha256")).digest();
}

/** `JSON.stringify` puts integer-like keys first. It also gives every Map the text `{}`, which would hide a conflict. */
function sortedJson(given) {
  const value = typeof given?.toJSON === "function" && !ArrayBuffer.isView(given) ? given.toJSON() : given;
  if (value === null || typeof value === "boolean" || Number.isFinite(value) || isText(value)) return JSON.stringify(value);
  if (typeof value === "bigint") return String(value);
  if (Array.isArray(value)) return `[${Array.from(value, sortedJson).join()}]`;
  const type = Object.prototype.toString.call(value).slice(8, -1);
  if (type !== "Object") throw new TypeError(`digest cannot encode this ${type}; ${ADVICE}`);
  // UTF-8 has the order of code points, and UTF-16 does not.
  const entries = Object.entries(value).sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  return `{${entries.flatMap(([name, item]) => (item === undefined ? [] : `${sortedJson(name)}:${sortedJson(item)}`)).join()}}`;
}

function digest(value) {
  return sha256(isText(value) ? value : sortedJson(value)).toString("hex");
}

module.exports = { digest, sha256 };
