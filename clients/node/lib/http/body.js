// Reads the raw body for the fingerprint, and leaves it in `req` for the application's parser.
// `req.body` cannot stand for it, because middleware may have removed a field or added the time.
"use strict";

const { setImmediate: nextTurn } = require("node:timers/promises");
const { shareValue } = require("../copies.js");
const { InvalidError } = require("../errors.js");
const { ensureHighWaterMark, surviveDisconnect } = require("./capture.js");
const { Problem } = require("./problem.js");

// Without draining, a client that is still writing an oversized body would see a reset instead of the 413.
const DRAIN_BYTES_MAX = 16 * 1024 * 1024;
const DRAIN_MS_MAX = 2000;
const PADDING = Buffer.alloc(1);

const bodies = shareValue("bodies", () => new WeakMap());

function keepBody(req, _res, body) {
  if (!(body instanceof Uint8Array)) throw new InvalidError("idemd: keepBody is an option of a parser, as in express.json({ verify: keepBody })");
  bodies.set(req, body);
}

/** The parsers of NestJS run first, and keep the bytes with its option `rawBody`. */
function keepRawBody(req) {
  if (!bodies.has(req) && req.rawBody instanceof Uint8Array) bodies.set(req, req.rawBody);
}

async function readBody(req, res, limit) {
  if (!bodies.has(req)) bodies.set(req, await peek(req, res, limit));
  if (bodies.get(req).length > limit) throw new Problem("requestTooLarge");
  return bodies.get(req);
}

/**
 * A stream that has emitted `end` cannot be read again, and it emits `end` once a read finds it empty.
 * A byte of padding before the body therefore keeps even an empty body readable.
 */
async function peek(req, res, limit) {
  if (req.readableEnded && !req.readableDidRead) return Buffer.alloc(0);
  // Hashing the rest of a consumed body would give different requests the same fingerprint.
  if (req.readableDidRead || req.readableEncoding || req.readableFlowing) {
    throw new InvalidError(
      "idemd: earlier middleware has read the request body, so the request has no fingerprint. " +
        "In Express, use express.json({ verify: keepBody }), or run the parser later, as in idempotent(parser, handler). " +
        "In NestJS, pass { rawBody: true } to NestFactory.create, and list a FileInterceptor after this one.",
    );
  }
  if (req.destroyed) throw new Problem("requestBroken");
  const padded = Number(req.headers["content-length"]) > limit ? undefined : await peekPadded(req, limit);
  if (padded === undefined) {
    if (!(await drain(req)) && !res.headersSent) res.setHeader("connection", "close");
    throw new Problem("requestTooLarge");
  }
  // The stream has scheduled `end`, and withdraws it only if it still has data at the next tick.
  await nextTurn();
  req.read(PADDING.length);
  return padded.subarray(PADDING.length);
}

/** Resolves to the padding and the body, which both stay in `req`. Resolves to undefined for a body over the limit. */
function peekPadded(req, limit) {
  const size = PADDING.length + limit + 1;
  return new Promise((resolve, reject) => {
    const fail = () => reject(new Problem("requestBroken"));
    const take = () => {
      // `read(size)` returns fewer bytes only at the end of the stream.
      const padded = req.read(size);
      if (padded === null) return;
      req.off("readable", take).off("close", fail);
      if (padded.length === size) return resolve(undefined);
      req.unshift(padded);
      surviveDisconnect(req);
      resolve(padded);
    };
    ensureHighWaterMark(req);
    req.unshift(PADDING);
    req.on("readable", take).on("close", fail);
  });
}

/** Resolves to whether the body has ended within the bounds. */
function drain(req) {
  return new Promise((resolve) => {
    let length = 0;
    const timer = setTimeout(() => stop(), DRAIN_MS_MAX);
    const stop = () => {
      clearTimeout(timer);
      req.off("readable", take).off("end", stop).off("close", stop);
      resolve(req.readableEnded);
    };
    const take = () => {
      for (let chunk; (chunk = req.read()) !== null; ) length += chunk.length;
      if (length > DRAIN_BYTES_MAX) stop();
    };
    if (req.readableEnded) stop();
    else req.on("readable", take).on("end", stop).on("close", stop);
  });
}

/** Lets a request end and close when no parser has read its body. Node does that only if nothing has read it before. */
function discardUnread(req) {
  if (bodies.has(req) && req.readableFlowing === null) req.resume();
}

module.exports = { discardUnread, keepBody, keepRawBody, readBody };
