// Runs a handler against a response object that has no socket and buffers its output.
//
// Patching the real response would not work. A disconnect would stop `pipe` and `sendFile` halfway, and a handler
// that responds after its hold would throw.
//
// The buffer has the methods that earlier middleware has put above Node's, such as a filter in `res.json`. These methods
// often refer to the real response. In the handler's asynchronous context, the real response therefore forwards to the buffer.
// NestJS responds outside that context, so its interceptor also diverts the other contexts once the handler has ended.
//
// This module relies on undocumented behaviour of Node's http and of Express. Neither has an API that lets a
// handler finish after a disconnect, which would lose its result. `check oldest` and `check newest` test the supported versions.
"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { ServerResponse } = require("node:http");
const { getDefaultHighWaterMark } = require("node:stream");
const { warnFailure } = require("../callback.js");
const { shareValue } = require("../copies.js");
const { decompress } = require("./codings.js");
const { hasNoBody } = require("./envelope.js");
const { isError } = require("./handlers.js");
const { Problem } = require("./problem.js");

const FORWARDED = [
  "statusCode", "statusMessage", "headersSent", "writableEnded", "setHeader", "appendHeader", "removeHeader", "hasHeader",
  "getHeader", "getHeaders", "getHeaderNames", "writeHead", "flushHeaders", "write", "end", "destroy", "send", "json",
];
const NO_RESPONSE = "idemd: the handler ended without a response; it must respond or fail, and cannot pass the request on with next()";
const NODE_RESPONSE = new ServerResponse({});
/** The response that the current context writes to: a buffer, or the real one. */
const activeBuffer = shareValue("activeBuffer", () => new AsyncLocalStorage());
/** For a real response, the buffer of the contexts that have none. */
const diversions = shareValue("diversions", () => new WeakMap());

/**
 * Returns the properties that Express and the application have assigned to `res`, without those that replace Node's. A filter may not be enumerable.
 * A runtime can keep its connection under a symbol. With a copy of that property, the buffer would write to the client.
 */
const additions = (res) => Object.getOwnPropertyNames(res).filter((name) => !(name in NODE_RESPONSE)).map((name) => [name, res[name]]);

const headOf = (res) => ({ status: res.statusCode, message: res.statusMessage, headers: res.getHeaders(), isFromHandler: true });

/**
 * Resolves to the `{ status, message, headers, body }` that `handler` sends, or rejects with a Problem. A stream that exceeds `limit` has no body.
 * If the handler fails, the result has its `error` instead of a body. If an inner error handler responds, it has `renderedError`.
 */
function capture(handler, req, res, limit) {
  const restore = { res: req.res, next: req.next, headers: req.headers };
  const buffered = cloneResponse(req, res);
  const initial = headOf(buffered);
  forward(res, buffered);
  return new Promise((resolve, reject) => {
    let renderedError;
    bufferOutput(buffered, limit, (sent) => resolve({ ...sent, renderedError }), reject);
    const fail = (error) => {
      if (buffered.writableEnded) return error && warnFailure("a handler failed after its response", error);
      // The headers of a half-written response would not fit the error handler's body.
      resolve({ ...(buffered.headersSent ? initial : headOf(buffered)), error: isError(error) ? error : new Error(NO_RESPONSE) });
    };
    // A retry may accept other encodings, so the stored response must be uncompressed.
    const headers = { ...req.headers, "accept-encoding": "identity" };
    // `sendFile` and `render` report their errors to `req.next`.
    Object.assign(req, { res: buffered, next: fail, headers });
    activeBuffer.run(buffered, async () => handler(req, buffered, fail, (error) => (renderedError = error))).catch(fail);
  }).then((sent) => (sent.error ? sent : decompress(sent, limit))).finally(() => {
    Object.assign(req, restore);
    // A logger may read data that the handler or a filter has left on the response.
    for (const [name, value] of additions(buffered)) if (typeof value !== "function") Reflect.set(res, name, value);
  });
}

/** Other code, such as a request timeout of earlier middleware, still reaches the real response. */
function forward(res, buffered) {
  const isActive = () => {
    const active = activeBuffer.getStore();
    return active === buffered || (active !== res && diversions.get(res) === buffered);
  };
  const methods = additions(res).filter(([, value]) => typeof value === "function").map(([name]) => name);
  const own = {};
  for (const name of new Set([...FORWARDED, ...methods])) {
    const descriptor = Object.getOwnPropertyDescriptor(res, name);
    if (descriptor) Object.defineProperty(own, name, descriptor);
    Reflect.defineProperty(res, name, {
      configurable: true,
      enumerable: true,
      get() {
        if (isActive()) return typeof buffered[name] === "function" ? buffered[name].bind(buffered) : buffered[name];
        return Reflect.get(Object.hasOwn(own, name) ? own : Object.getPrototypeOf(res), name, res);
      },
      set: (value) => ((isActive() ? buffered : own)[name] = value),
    });
  }
}

/** From now on, only `withRealResponse` reaches the real response. All other code writes to `buffered`. */
function divert(res, buffered) {
  diversions.set(res, buffered);
}

function withRealResponse(res, callback) {
  activeBuffer.run(res, callback);
}

/** Lets `callback` and all later code respond without an effect, although the real response has been sent. */
function discardOutput(req, res, callback) {
  const buffered = cloneResponse(req, res);
  forward(res, buffered);
  bufferOutput(buffered, Infinity, () => {}, () => {});
  divert(res, buffered);
  activeBuffer.run(buffered, callback);
}

function cloneResponse(req, res) {
  const clone = Object.setPrototypeOf(new ServerResponse(req), Object.getPrototypeOf(res));
  for (const [name, value] of additions(res)) {
    // A callback of a connection pool can call a method from another request's context.
    clone[name] = typeof value === "function" ? (...args) => activeBuffer.run(clone, () => value.apply(clone, args)) : value;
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
  const truncate = () => {
    resolve(head);
    close();
  };
  res.destroy = () => close("responseBroken");
  res.addTrailers = () => close("trailers");
  res.writeHead = (...args) => {
    ServerResponse.prototype.writeHead.apply(res, args);
    head = headOf(res);
    const problem = unstorable(head);
    return problem ? close(problem) : res;
  };
  res.flushHeaders = () => {
    if (!head) res.writeHead(res.statusCode);
  };
  const write = (args, bytesMax) => {
    const callback = args.find((arg) => typeof arg === "function");
    const [chunk, encoding] = args.filter((arg) => typeof arg !== "function");
    res.flushHeaders();
    if (chunk && !res.destroyed && !res.finished && !hasNoBody(head.status)) {
      length += Buffer.byteLength(chunk, encoding);
      if (length <= bytesMax) chunks.push(Buffer.from(chunk, encoding));
      else truncate();
    }
    if (callback) process.nextTick(callback, res.destroyed ? new Error("idemd: the response is closed") : undefined);
    return !res.destroyed;
  };
  res.write = (...args) => write(args, limit);
  res.end = (...args) => {
    // The last chunk is in memory anyway, and a response that is not stored may be larger.
    if (!write(args, Infinity) || res.finished) return res;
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
  if (status === 206) return "partial";
  return undefined;
}

/**
 * After a disconnect, Node destroys the request, and the parsers of Express 5 skip a request without a readable socket.
 * The handler would then run without its body, and its response would be stored.
 */
function surviveDisconnect(req) {
  const { destroy } = req;
  let { socket } = req;
  const isOrphan = () => socket?.readable === false && !req.readableEnded;
  req.destroy = (...args) => (isOrphan() ? req : destroy.apply(req, args));
  Object.defineProperty(req, "socket", {
    get: () => (isOrphan() ? Object.create(socket, { readable: { value: true } }) : socket),
    set: (value) => (socket = value),
  });
}

/**
 * Node copies a request's high-water mark from its socket, and the stand-in socket of a serverless adapter has none.
 * Such a request fetches more of its body only while its buffer is empty, so a read that leaves the body there would wait forever.
 */
function ensureHighWaterMark(req) {
  if (req._readableState) req._readableState.highWaterMark ??= getDefaultHighWaterMark(false);
}

module.exports = { capture, discardOutput, divert, ensureHighWaterMark, surviveDisconnect, withRealResponse };
