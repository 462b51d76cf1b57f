// The stored form of a response `{ status, headers, body }`, as in the Rust layer. Numbers are big-endian.
//
//   version u8 (1), status u16, header count u8, per header: number u8, length u16, value; body length u32, body
"use strict";

const { BODY_BYTES_MAX, FIELD_BYTES_MAX } = require("./limits.js");
const { Problem } = require("./problem.js");

const VERSION = 1;
/** A header's number is its index plus one. A replay of other headers, such as Set-Cookie, could leak a session. */
const STORED_HEADERS = ["content-type", "content-language", "etag", "last-modified"];

const hasNoBody = (status) => status === 204 || status === 205 || status === 304;

function uint(value, size) {
  const bytes = Buffer.alloc(size);
  bytes.writeUIntBE(value, 0, size);
  return bytes;
}

function encode({ status, headers, body }) {
  const values = STORED_HEADERS.flatMap((name, index) =>
    [headers[name] ?? []].flat().map((value) => [index + 1, Buffer.from(String(value), "latin1")]),
  );
  if (values.length > 255) throw new Problem("headerValues");
  if (values.reduce((sum, [, value]) => sum + value.length, 0) > FIELD_BYTES_MAX) throw new Problem("headerBytes");
  const fields = values.flatMap(([number, value]) => [uint(number, 1), uint(value.length, 2), value]);
  return Buffer.concat([uint(VERSION, 1), uint(status, 2), uint(values.length, 1), ...fields, uint(body.length, 4), body]);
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
  const headers = {};
  let previous = 1;
  let totalBytes = 0;
  for (let count = takeUint(1); count > 0; count--) {
    const number = takeUint(1);
    const value = take(takeUint(2)).toString("latin1");
    totalBytes += value.length;
    expect(number >= previous && number <= STORED_HEADERS.length);
    expect(totalBytes <= FIELD_BYTES_MAX && !/[^\t\x20-\x7e\x80-\xff]/.test(value));
    previous = number;
    // A single value stays a string, which other middleware expects of Content-Type.
    const name = STORED_HEADERS[number - 1];
    headers[name] = name in headers ? [headers[name], value].flat() : value;
  }
  const body = take(takeUint(4));
  expect(offset === bytes.length && body.length <= (hasNoBody(status) ? 0 : BODY_BYTES_MAX));
  return { status, headers, body };
}

module.exports = { STORED_HEADERS, decode, encode, hasNoBody };
