// The stored form of a response `{ status, headers, body }`, as in the Rust layer. Numbers are big-endian.
//
//   version u8 (1), status u16, header count u8, per header: number u8, length u16, value; body length u32, body
//
// The list can end with named headers: 5 u8, name length u8, name, length u16, value.
"use strict";

const { BODY_BYTES_MAX, FIELD_BYTES_MAX } = require("./limits.js");
const { Problem } = require("./problem.js");

const VERSION = 1;
/** A header's number is its index plus one. A replay of other headers, such as Set-Cookie, could leak a session. */
const STORED_HEADERS = ["content-type", "content-language", "etag", "last-modified"];
const NAMED = 5;
/** A stored header with this prefix is a note of an adapter, in any language. No client gets it. */
const RESERVED_PREFIX = "idemd-";
/** These headers carry credentials, or describe one connection or one encoding. */
const REFUSED_HEADERS = [
  "set-cookie", "set-cookie2", "cookie", "authorization", "proxy-authorization", "www-authenticate", "proxy-authenticate",
  "authentication-info", "proxy-authentication-info", "connection", "keep-alive", "proxy-connection", "te", "trailer",
  "transfer-encoding", "upgrade", "content-length", "content-encoding", "content-range",
];

const isStorableName = (name) => /^[-!#$%&'*+.^_`|~0-9a-z]{1,255}$/.test(name) && !REFUSED_HEADERS.includes(name);
const hasNoBody = (status) => status === 204 || status === 205 || status === 304;

function uint(value, size) {
  const bytes = Buffer.alloc(size);
  bytes.writeUIntBE(value, 0, size);
  return bytes;
}

/** `extraNames` are distinct lower-case names that are not in STORED_HEADERS. */
function encode({ status, headers, body }, extraNames = []) {
  const entries = [...STORED_HEADERS, ...extraNames].flatMap((name, index) =>
    [headers[name] ?? []].flat().map((value) => ({
      number: Math.min(index + 1, NAMED),
      name: Buffer.from(index + 1 < NAMED ? "" : name),
      value: Buffer.from(String(value), "latin1"),
    })),
  );
  if (entries.length > 255) throw new Problem("headerValues");
  if (entries.reduce((sum, { name, value }) => sum + name.length + value.length, 0) > FIELD_BYTES_MAX) throw new Problem("headerBytes");
  const fields = entries.flatMap(({ number, name, value }) =>
    [uint(number, 1), ...(number === NAMED ? [uint(name.length, 1), name] : []), uint(value.length, 2), value],
  );
  return Buffer.concat([uint(VERSION, 1), uint(status, 2), uint(entries.length, 1), ...fields, uint(body.length, 4), body]);
}

/** Accepts only the exact output of `encode`. */
function decode(bytes) {
  let offset = 0;
  const expect = (condition) => {
    if (!condition) throw new Problem("malformedEnvelope");
  };
  const take = (size) => {
    expect(offset + size <= bytes.length);
    return bytes.subarray(offset, (offset += size));
  };
  const takeUint = (size) => take(size).readUIntBE(0, size);

  if (takeUint(1) !== VERSION) throw new Problem("envelopeVersion");
  const status = takeUint(2);
  expect(status >= 200 && status <= 999);
  const headers = Object.create(null);
  const extraNames = new Set();
  let totalBytes = 0;
  for (let count = takeUint(1); count > 0; count--) {
    const number = takeUint(1);
    const name = number === NAMED ? take(takeUint(1)).toString("latin1") : STORED_HEADERS[number - 1];
    const value = take(takeUint(2)).toString("latin1");
    totalBytes += value.length + (number === NAMED ? name.length : 0);
    expect(name && isStorableName(name) && totalBytes <= FIELD_BYTES_MAX && !/[^\t\x20-\x7e\x80-\xff]/.test(value));
    // A single value stays a string, which other middleware expects of Content-Type.
    headers[name] = name in headers ? [headers[name], value].flat() : value;
    if (number === NAMED && !STORED_HEADERS.includes(name)) extraNames.add(name);
  }
  const body = take(takeUint(4));
  expect(body.length <= (hasNoBody(status) ? 0 : BODY_BYTES_MAX));
  // This comparison checks the order of the headers and the end.
  expect(encode({ status, headers, body }, extraNames).equals(bytes));
  return { status, headers: { ...headers }, body };
}

module.exports = { RESERVED_PREFIX, STORED_HEADERS, decode, encode, hasNoBody, isStorableName };
