// Reads the raw body for the fingerprint, and leaves it in `req` for the application's parser.
"use strict";

const { Problem } = require("./problem.js");

// Without draining, a client that is still writing an oversized body would see a reset instead of the 413.
const DRAIN_BYTES_MAX = 16 * 1024 * 1024;
const DRAIN_MS_MAX = 2000;

const bodies = new WeakMap();

function keepBody(req, _res, body) {
  if (!(body instanceof Uint8Array)) throw new TypeError("idemd: keepBody is an option of a parser, as in express.json({ verify: keepBody })");
  bodies.set(req, body);
}

async function readBody(req, res, limit) {
  if (!bodies.has(req)) bodies.set(req, await peek(req, res, limit));
  if (bodies.get(req).length > limit) throw new Problem("requestTooLarge");
  return bodies.get(req);
}

/** Never reads past the last byte, because a stream that has emitted `end` cannot be read again. */
function peek(req, res, limit) {
  if (req.readableEnded && !req.readableDidRead) return Buffer.alloc(0);
  // Hashing the rest of a consumed body would give different requests the same fingerprint.
  if (req.readableDidRead || req.readableEncoding || req.readableFlowing) {
    throw new Error(
      "idemd: earlier middleware has read the request body, so the request has no fingerprint. " +
        "Move the parser, as in idempotent(express.json(), handler), or use express.json({ verify: keepBody }).",
    );
  }
  if (req.destroyed) throw new Problem("requestBroken");
  return new Promise((resolve, reject) => {
    const chunks = [];
    let length = 0;
    let drainTimer;
    const stop = () => {
      clearTimeout(drainTimer);
      req.off("readable", take).off("close", fail);
    };
    const fail = () => {
      stop();
      if (!res.headersSent) res.setHeader("connection", "close");
      reject(new Problem(drainTimer ? "requestTooLarge" : "requestBroken"));
    };
    const take = () => {
      while (req.readableLength > 0) {
        const chunk = req.read(req.readableLength);
        length += chunk.length;
        if (length <= limit) chunks.push(chunk);
        else drainTimer ??= setTimeout(fail, DRAIN_MS_MAX);
      }
      if (length > DRAIN_BYTES_MAX) return fail();
      // Node has no public property for this state. Serverless adapters set `complete` before they push the body.
      if (!req._readableState.ended) return;
      stop();
      if (drainTimer) return reject(new Problem("requestTooLarge"));
      const body = Buffer.concat(chunks);
      req.unshift(body);
      surviveDisconnect(req);
      resolve(body);
    };
    if (Number(req.headers["content-length"]) > limit) drainTimer = setTimeout(fail, DRAIN_MS_MAX);
    if (req._readableState.ended) take();
    else req.on("readable", take).on("close", fail);
  });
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

/** Lets a request end and close when no parser has read its body. Node does that only if nothing has read it before. */
function discardUnread(req) {
  if (bodies.has(req) && req.readableFlowing === null) req.resume();
}

module.exports = { discardUnread, keepBody, readBody };
