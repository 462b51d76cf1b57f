// Runs a handler against a response object that has no socket and buffers its output.
//
// Patching the real response would not work. A disconnect would stop `pipe` and `sendFile` halfway, and a handler
// that responds after the timeout would throw.
"use strict";

const { ServerResponse } = require("node:http");
const { hasNoBody } = require("./envelope.js");
const { Problem } = require("./problem.js");

/** Resolves to the `{ status, headers, body }` that `handler` sends. Rejects with its error or with a Problem. */
function capture(handler, req, res, limit) {
  const restore = { res: req.res, next: req.next, headers: req.headers };
  return new Promise((resolve, reject) => {
    const buffered = cloneResponse(req, res);
    bufferOutput(buffered, limit, resolve, reject);
    const fail = (error) => {
      if (buffered.writableEnded) {
        if (error) process.emitWarning(`idemd: a handler failed after its response: ${error.stack ?? error}`);
      } else if (!error || error === "route" || error === "router") {
        reject(new Error("idemd: the handler ended without a response; it must not call next() without an error"));
      } else reject(error);
    };
    // A retry may accept other encodings, so the stored response must be uncompressed.
    const { "accept-encoding": _, ...headers } = req.headers;
    // `sendFile` and `render` report their errors to `req.next`.
    Object.assign(req, { res: buffered, next: fail, headers });
    (async () => handler(req, buffered, fail))().catch(fail);
  }).finally(() => Object.assign(req, restore));
}

function cloneResponse(req, res) {
  const clone = Object.setPrototypeOf(new ServerResponse(req), Object.getPrototypeOf(res));
  // This copies `locals` and similar data. Functions could be bound to the real response and bypass the buffer.
  for (const [name, value] of Object.entries(res)) {
    if (!(name in clone) && typeof value !== "function") clone[name] = value;
  }
  // `getHeaders` sees the arguments of `writeHead` only if `setHeader` was called before.
  clone.setHeader("x", "").removeHeader("x");
  for (const [name, value] of Object.entries(res.getHeaders())) clone.setHeader(name, structuredClone(value));
  clone.statusCode = res.statusCode;
  return clone;
}

function bufferOutput(res, limit, resolve, reject) {
  const chunks = [];
  let length = 0;
  let head;
  const close = (problem) => {
    if (res.destroyed) return res;
    if (problem) reject(new Problem(problem));
    res.destroyed = true;
    process.nextTick(() => res.emit("close"));
    return res;
  };
  res.destroy = () => close("responseBroken");
  res.addTrailers = () => close("trailers");
  res.writeHead = (...args) => {
    ServerResponse.prototype.writeHead.apply(res, args);
    head = { status: res.statusCode, headers: res.getHeaders() };
    const problem = unstorable(head);
    return problem ? close(problem) : res;
  };
  res.flushHeaders = () => {
    if (!head) res.writeHead(res.statusCode);
  };
  const write = (...args) => {
    const callback = args.find((arg) => typeof arg === "function");
    const [chunk, encoding] = args.filter((arg) => typeof arg !== "function");
    res.flushHeaders();
    if (chunk && !res.destroyed && !res.finished && !hasNoBody(head.status)) {
      length += Buffer.byteLength(chunk, encoding);
      if (length > limit) close("responseTooLarge");
      else chunks.push(Buffer.from(chunk, encoding));
    }
    if (callback) process.nextTick(callback, res.destroyed ? new Error("idemd: the response is closed") : undefined);
    return !res.destroyed;
  };
  res.write = write;
  res.end = (...args) => {
    if (!write(...args) || res.finished) return res;
    res.finished = true;
    resolve({ ...head, body: Buffer.concat(chunks) });
    process.nextTick(() => {
      res.emit("finish");
      close();
    });
    return res;
  };
}

/** Names the problem if a response with this status and these headers cannot be replayed. */
function unstorable({ status, headers }) {
  if (status < 200) return "informational";
  if (/(^|,)\s*text\/event-stream\s*([;,]|$)/i.test(headers["content-type"] ?? "")) return "eventStream";
  if ("content-range" in headers || !/^\s*identity\s*$/i.test(headers["content-encoding"] ?? "identity")) return "encoded";
  return undefined;
}

module.exports = { capture };
