// Storage keys and fingerprints. The golden vectors of the Rust layer pin these bytes.
"use strict";

const { createHash } = require("node:crypto");

const KEY_PREFIX = "idem:http:v1:";

/** SHA-256 over fields with an 8-byte big-endian length prefix. An absent field is eight `ff` bytes. */
function hashFields(...fields) {
  const hash = createHash("sha256");
  for (const field of fields) {
    const length = Buffer.alloc(8, 0xff);
    if (field !== undefined) length.writeBigUInt64BE(BigInt(Buffer.byteLength(field)));
    hash.update(length).update(field ?? "");
  }
  return hash.digest("hex");
}

/** Users need not call `String()`, which would give every caller with a missing id the name "undefined". */
const idText = (id) => (Number.isSafeInteger(id) || typeof id === "bigint" ? String(id) : id);

function principalFields(principal) {
  if (typeof principal !== "object") return ["", "", idText(principal)];
  return [principal.authenticationType ?? "", principal.issuer ?? "", idText(principal.subject)];
}

function storageKey({ namespace, principal, scope, key, keyPrefix = KEY_PREFIX }) {
  return `${keyPrefix}{${hashFields(namespace, ...principalFields(principal), idText(scope), key)}}`;
}

/** `overrides` has the name and the value of each method override. */
function fingerprint({ method, path, query, contentType, body, namespace, principal, scope, overrides = [] }) {
  return hashFields(method, path, query, contentType, body, namespace, ...principalFields(principal), scope, ...overrides);
}

module.exports = { KEY_PREFIX, fingerprint, idText, principalFields, storageKey };
