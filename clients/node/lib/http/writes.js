// Repeats the handler's calls of `write` and `end` on the real response.
//
// Earlier middleware may filter only `write`, only `end`, or only strings. Any other calls would bypass such a filter.
// A replay needs the same calls, so the stored response lists them in a header that is never sent.
"use strict";

const { ServerResponse } = require("node:http");

/** Its value is a list such as `s12,b300,b0`: a string or bytes, and the length. The last call is `end`. */
const WRITES_HEADER = "idemd-writes";
/** Further calls of `write` are joined, so that the list fits the limit for stored headers. */
const WRITES_MAX = 512;

const isReplaced = (res, name) => res[name] !== ServerResponse.prototype[name];
/** A hook in `writeHead` does not count. It gets no body, and most loggers and timers use one. */
const mayFilter = (res) => isReplaced(res, "write") || isReplaced(res, "end");

/** `writes` is a list of `{ isText, length }`. Returns the header's value, or undefined if `sendBody` needs none. */
function describeWrites(res, writes) {
  if (!mayFilter(res)) return undefined;
  if (writes.length === 1 && !writes[0].isText && writes[0].length > 0) return undefined;
  const [kept, rest] = [writes.slice(0, -1).slice(0, WRITES_MAX), writes.slice(WRITES_MAX, -1)];
  if (rest.length > 0) kept.push({ isText: rest.every(({ isText }) => isText), length: rest.reduce((sum, { length }) => sum + length, 0) });
  return [...kept, writes.at(-1)].map(({ isText, length }) => `${isText ? "s" : "b"}${length}`).join();
}

function sendBody(res, body, description) {
  // Another program may have stored the response. Node's `end` would bypass a filter that has replaced only `write`.
  description ??= isReplaced(res, "write") && !isReplaced(res, "end") ? `b${body.length},b0` : undefined;
  if (description === undefined) return void res.end(body);
  let offset = 0;
  const chunks = description.split(",").map((call) => {
    const bytes = body.subarray(offset, (offset += Number(call.slice(1))));
    return call.startsWith("s") ? bytes.toString() : bytes;
  });
  const last = chunks.pop();
  for (const chunk of chunks) res.write(chunk);
  if (last.length > 0 || last === "") res.end(last);
  else res.end();
}

module.exports = { WRITES_HEADER, describeWrites, mayFilter, sendBody };
