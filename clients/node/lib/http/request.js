// Validates a request in the order method, login, key, body.
"use strict";

const { Readable, finished } = require("node:stream");
const { isText } = require("../validate.js");
const keys = require("./keys.js");
const { FIELD_BYTES_MAX } = require("./limits.js");
const { METHODS, Problem } = require("./problem.js");

// Without draining, a client that is still writing an oversized body would see a reset instead of the 413.
const DRAIN_BYTES_MAX = 16 * 1024 * 1024;
const DRAIN_MS_MAX = 2000;

const bodies = new WeakMap();

function keepBody(req, _res, body) {
  bodies.set(req, body);
}

/** Returns the storage key and the fingerprint of a request, and sets `req.body`. */
async function accept(req, res, settings) {
  if (!METHODS.includes(req.method)) throw new Problem("method");
  const caller = await identify(req, res, settings);
  const key = parseKey(headerValues(req, "idempotency-key"));
  const fields = requestFields(req);
  if (!bodies.has(req)) {
    bodies.set(req, await readBody(req, res, settings.maxRequestBytes));
    await parseBody(req, res, bodies.get(req), settings.bodyParser);
  }
  const body = bodies.get(req);
  if (body.length > settings.maxRequestBytes) throw new Problem("requestTooLarge");
  return { key: keys.storageKey({ ...caller, key }), fingerprint: keys.fingerprint({ ...caller, ...fields, body }) };
}

async function identify(req, res, settings) {
  const principal = (await settings.principal(req, res)) || "";
  const fields = keys.principalFields(principal);
  if (!fields.at(-1)) throw new Problem("unauthenticated");
  const scope = (await settings.scope(req, res)) ?? "";
  // Converting other values could give every caller the name "[object Object]".
  if (![...fields, scope].every(isText)) throw new TypeError("the principal and the scope must be well-formed strings; convert ids with String()");
  if (fields.some((field) => Buffer.byteLength(field) > FIELD_BYTES_MAX)) throw new Problem("principal");
  if (scope === "" || Buffer.byteLength(scope) > FIELD_BYTES_MAX) throw new Problem("scope");
  return { namespace: settings.namespace, principal, scope };
}

/** `req.headers` hides repeats, but it has the values that earlier middleware has set. */
function headerValues(req, name) {
  const received = req.headersDistinct[name] ?? [];
  return received.length > 1 ? received : [req.headers[name] ?? []].flat();
}

/** A quoted structured-field string (RFC 9651) gives the same key as the bare form. */
function parseKey(values) {
  if (values.length !== 1) throw new Problem(values.length === 0 ? "keyMissing" : "keyRepeated");
  let [key] = values;
  if (key.startsWith('"')) {
    if (!/^"(?:[^"\\]|\\["\\])*"$/.test(key)) throw new Problem("keyInvalid");
    key = key.slice(1, -1).replace(/\\(.)/g, "$1");
  }
  if (!/^[!-~]{1,128}$/.test(key)) throw new Problem(key === "" ? "keyEmpty" : "keyInvalid");
  return key;
}

function requestFields(req) {
  const [contentType, ...repeats] = headerValues(req, "content-type");
  if (repeats.length > 0) throw new Problem("contentTypeRepeated");
  // A proxy can send the target with a scheme and a host. The fingerprint includes neither.
  const [, path, query] = /^(?:[a-z]+:\/\/[^/?#]*)?([^?#]*)(?:\?([^#]*))?/i.exec(req.originalUrl);
  const field = (text, tooLong) => {
    if (text?.length > FIELD_BYTES_MAX) throw new Problem(tooLong);
    return text === undefined ? undefined : Buffer.from(text, "latin1");
  };
  return {
    method: req.method,
    path: field(path || "/", "pathTooLong"),
    query: field(query, "queryTooLong"),
    contentType: field(contentType, "contentTypeTooLong"),
  };
}

function readBody(req, res, limit) {
  // Hashing the rest of a consumed body would give different requests the same fingerprint.
  if (req.readableDidRead || req.readableEncoding) {
    throw new Error(
      "idemd: earlier middleware has read the request body, so the request has no fingerprint. " +
        "Use express.json({ verify: keepBody }), or move the parser into the bodyParser option.",
    );
  }
  // The parsers of Express 5 skip a request whose client has left. Its handler would get an unparsed body.
  if (req.socket.readableEnded || req.socket.destroyed) throw new Problem("requestBroken");
  return new Promise((resolve, reject) => {
    const chunks = [];
    let length = 0;
    let drainTimer;
    const stopDraining = () => {
      req.pause();
      if (!res.headersSent) res.setHeader("connection", "close");
      reject(new Problem("requestTooLarge"));
    };
    if (Number(req.headers["content-length"]) > limit) drainTimer = setTimeout(stopDraining, DRAIN_MS_MAX);
    req.resume().on("data", (chunk) => {
      length += chunk.length;
      if (length <= limit) chunks.push(chunk);
      else if (length <= DRAIN_BYTES_MAX) drainTimer ??= setTimeout(stopDraining, DRAIN_MS_MAX);
      else stopDraining();
    });
    finished(req, (error) => {
      clearTimeout(drainTimer);
      if (drainTimer) reject(new Problem("requestTooLarge"));
      else if (error) reject(new Problem("requestBroken"));
      else resolve(Buffer.concat(chunks));
    });
  });
}

/** Runs the parser on a copy of the consumed stream, and gives `req` the properties that the parser adds. */
async function parseBody(req, res, body, parser) {
  if (!parser) {
    if (body.length > 0) req.body = body;
    return;
  }
  const { headers, method, url, originalUrl } = req;
  const copy = Object.assign(Readable.from([body], { objectMode: false }), { headers, method, url, originalUrl });
  await new Promise((resolve, reject) => {
    Promise.resolve(parser(copy, res, (error) => (error ? reject(error) : resolve()))).catch(reject);
  });
  for (const [name, value] of Object.entries(copy)) {
    if (name === "body" || !(name in req)) req[name] = value;
  }
}

module.exports = { accept, keepBody };
