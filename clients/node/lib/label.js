// The name and the note of an operation, which its record keeps until it is completed.
//
// A stored note is `trace=<32 hexadecimal digits>`, a space, and the application's text. Either part can be absent.
"use strict";

const { createHash } = require("node:crypto");
const { InvalidError } = require("./errors.js");
const { isText } = require("./validate.js");

/** The server's limit for a name and a note together. */
const LABEL_BYTES_MAX = 256;
const DERIVED_BYTES_MAX = 128;
const HASH_DIGITS = 16;
const TRACE = /^trace=([0-9a-f]{32})(?: |$)/;

/**
 * Returns the name and the note for BEGIN. A text that is too long is an error, because a part of it could name another order.
 * @param {string} name
 * @param {string} text
 * @param {string} [traceId] Left out if it does not fit.
 * @returns {{ name: string, note: string }}
 */
function makeLabel(name, text, traceId) {
  if (!isText(name)) throw new InvalidError("name must be a well-formed string");
  if (!isText(text)) throw new InvalidError("note must be a well-formed string");
  const nameBytes = Buffer.byteLength(name);
  const bytes = nameBytes + Buffer.byteLength(text);
  if (bytes > LABEL_BYTES_MAX) throw new InvalidError(`name and note have ${bytes} bytes together, expected at most ${LABEL_BYTES_MAX}; shorten them`);
  if (traceId === undefined) return { name, note: text };
  const traced = text === "" ? `trace=${traceId}` : `trace=${traceId} ${text}`;
  return { name, note: nameBytes + Buffer.byteLength(traced) <= LABEL_BYTES_MAX ? traced : text };
}

/**
 * Returns what a resolver gets of a record's fields. Any client can have written these bytes.
 * @param {Buffer | undefined} name
 * @param {Buffer | undefined} note
 * @returns {{ name: string, note: string, traceId: string }}
 */
function readLabel(name, note) {
  const stored = String(note ?? "");
  const [start = "", traceId = ""] = TRACE.exec(stored) ?? [];
  return { name: String(name ?? ""), note: stored.slice(start.length), traceId };
}

/**
 * Shortens a name that the application has not chosen, so that a long route still works and leaves room for a note.
 * @param {string} full
 * @returns {string}
 */
function derivedName(full) {
  const bytes = Buffer.from(full);
  if (bytes.length <= DERIVED_BYTES_MAX) return bytes.toString();
  let end = DERIVED_BYTES_MAX - HASH_DIGITS - 1;
  // In UTF-8, the bytes 10xxxxxx continue a character.
  while (bytes[end] >> 6 === 0b10) end--;
  return `${bytes.toString("utf8", 0, end)}~${createHash("sha256").update(bytes).digest("hex").slice(0, HASH_DIGITS)}`;
}

module.exports = { LABEL_BYTES_MAX, derivedName, makeLabel, readLabel };
