// Validates a request in the order method, login, key, creation time, body, note.
"use strict";

const { ServerResponse } = require("node:http");
const { ageSince, isCreationTime } = require("../age.js");
const { callInTime } = require("../callback.js");
const { InvalidError } = require("../errors.js");
const { isText } = require("../validate.js");
const { readBody } = require("./body.js");
const keys = require("./keys.js");
const { FIELD_BYTES_MAX, WAIT_MS } = require("./limits.js");
const { METHODS, Problem } = require("./problem.js");

/** With these headers, frameworks run a POST as another method. */
const METHOD_OVERRIDES = ["x-http-method-override", "x-http-method", "x-method-override"];

/** Other frameworks lack the full path for the fingerprint, or respond in ways that the buffer does not see. */
const isExpress = (req, res) => res instanceof ServerResponse && typeof req.originalUrl === "string";

/** Returns a request's caller, key, storage key, fingerprint, raw body and note, and its `ageMs()` if it has a creation time. */
async function accept(req, res, settings) {
  if (!METHODS.includes(req.method)) throw new Problem("method");
  const caller = await identify(req, res, settings);
  const key = parseKey(headerValues(req, settings.keyHeader));
  const ageMs = settings.createdAt && (await askAge(req, key, settings));
  const fields = requestFields(req);
  const body = await readBody(req, res, settings.maxRequestBytes);
  const note = settings.note && (await callInTime("note", WAIT_MS, () => settings.note(req, res)));
  const storageKey = keys.storageKey({ ...caller, key, keyPrefix: settings.keyPrefix });
  return { caller, key, storageKey, fingerprint: keys.fingerprint({ ...caller, ...fields, body }), body, ageMs, note: keys.idText(note) ?? "" };
}

async function identify(req, res, settings) {
  const ask = (name) => callInTime(name, WAIT_MS, () => settings[name](req, res));
  const principal = keys.idText(await ask("principal")) || "";
  const fields = keys.principalFields(principal);
  if (!fields.at(-1)) throw new Problem("unauthenticated");
  const scope = keys.idText(await ask("scope")) ?? "";
  // Converting other values could give every caller the name "[object Object]".
  if (![...fields, scope].every(isText)) throw new InvalidError("the principal and the scope must be well-formed strings or integers; convert another id with its own method, as in id?.toString()");
  if (fields.some((field) => Buffer.byteLength(field) > FIELD_BYTES_MAX)) throw new Problem("principal");
  if (scope === "" || Buffer.byteLength(scope) > FIELD_BYTES_MAX) throw new Problem("scope");
  return { namespace: settings.namespace, principal, scope };
}

async function askAge(req, key, { createdAt }) {
  const time = await callInTime("createdAt", WAIT_MS, () => createdAt(req, key));
  if (!isCreationTime(time)) throw new Problem("creationTime");
  return ageSince(time);
}

/** `req.headers` hides repeats, but it has the values that earlier middleware has set. */
function headerValues(req, header) {
  const name = header.toLowerCase();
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
  if (!/^[!-~]{1,255}$/.test(key)) throw new Problem(key === "" ? "keyEmpty" : "keyInvalid");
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
    overrides: METHOD_OVERRIDES.flatMap((name) => headerValues(req, name).flatMap((value) => [name, Buffer.from(value, "latin1")])),
  };
}

module.exports = { accept, headerValues, isExpress };
