// The patterns of MATCH. A pattern and a key are Latin-1 strings here, with one character for each byte.
"use strict";

/** The server allows 1,024 bytes, and an escaped byte takes two. */
const PREFIX_BYTES_MAX = 511;

/**
 * Returns a pattern for the keys that start with `prefix`. With a very long prefix, it also matches some other keys.
 * @param {Buffer} prefix
 * @returns {Buffer}
 */
function prefixPattern(prefix) {
  const escaped = prefix.toString("latin1", 0, PREFIX_BYTES_MAX).replace(/[\\*?[\]]/g, "\\$&");
  return Buffer.from(`${escaped}*`, "latin1");
}

/**
 * Translates `*`, `?`, sets such as `[^a-c]`, and escapes.
 * @param {string} pattern
 * @returns {RegExp}
 */
function toRegExp(pattern) {
  const source = pattern.replace(/\*+|\?|\[(\^?)((?:\\.|[^\]])*)\]?|\\?./gs, (part, negation, set) => {
    if (set !== undefined) return `[${negation}${set.replace(/\\.|(.)-(.)|./gs, toSetItem)}]`;
    if (part === "?") return ".";
    return part[0] === "*" ? ".*" : literal(part);
  });
  return new RegExp(`^${source}$`, "s");
}

/**
 * @param {string} part
 * @param {string | undefined} first
 * @param {string} last
 * @returns {string}
 */
function toSetItem(part, first, last) {
  return first === undefined ? literal(part) : [first, last].sort().map(literal).join("-");
}

/**
 * @param {string} part One character, which may follow a backslash.
 * @returns {string}
 */
function literal(part) {
  return `\\x${Buffer.from(part.slice(-1), "latin1").toString("hex")}`;
}

module.exports = { prefixPattern, toRegExp };
