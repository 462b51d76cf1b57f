// Decompresses a handler's response. A retry may accept other encodings, so the stored body is plain.
"use strict";

const zlib = require("node:zlib");
const { Problem } = require("./problem.js");

const DECODERS = new Map([
  ["identity", (body) => body], ["gzip", zlib.gunzipSync], ["x-gzip", zlib.gunzipSync], ["deflate", zlib.inflateSync],
  ["br", zlib.brotliDecompressSync], ["zstd", zlib.zstdDecompressSync],
]);

/** Takes and returns `{ status, headers, body }`. A new body of more than `limit` bytes is undefined. */
function decompress(response, limit) {
  const { "content-encoding": encoding = "", ...headers } = response.headers;
  let { body } = response;
  try {
    for (const coding of String(encoding).toLowerCase().match(/[^\s,]+/g)?.reverse() ?? []) {
      if (body?.length > 0) body = DECODERS.get(coding)(body, { maxOutputLength: limit });
    }
  } catch (cause) {
    if (cause.code !== "ERR_BUFFER_TOO_LARGE") throw new Problem("encoded", { cause });
    body = undefined;
  }
  return { ...response, headers, body };
}

module.exports = { decompress };
