// Stops a replay if a filter in `write` or `end` asks for a value that the handler set, such as `res.locals.hide`.
//
// A replay lacks that value, so the filter could pass a field that it dropped from the first response.
// The record lists only names, because a value may be secret.
"use strict";

const { IncomingMessage, ServerResponse } = require("node:http");
const { unescape } = require("node:querystring");
const { warnFailure } = require("../callback.js");
const { STORED_HEADERS } = require("./envelope.js");

/** Its value is a percent-encoded list such as `res.locals.hide,req.plan,header.x-redact`. */
const UNSTORED_HEADER = "idemd-unstored";
/** A replay has the first of these. Compression, sessions and request loggers read the others. */
const IGNORED = [
  ...[...STORED_HEADERS, "content-length", "transfer-encoding", "content-encoding", "cache-control", "vary", "set-cookie"].map((name) => `header.${name}`),
  "res.locals", "req.body", "req.session", "req.sessionID",
];
const [NODE_REQUEST, NODE_RESPONSE] = [new IncomingMessage(), new ServerResponse({})];
const CONTENTS_MAX = 1000;

/** Lists a value and the contents of its plain objects, arrays, sets and maps. It calls no getter. */
function contents(value) {
  const found = [value];
  for (const each of found) {
    const isPlain = typeof each === "object" && each && [Object.prototype, null].includes(Object.getPrototypeOf(each));
    const isCollection = Array.isArray(each) || each instanceof Set || each instanceof Map;
    for (const key of isPlain ? Object.keys(each) : isCollection ? each.keys() : []) {
      if (found.length >= CONTENTS_MAX) return found;
      found.push(key, each instanceof Map ? each.get(key) : each instanceof Set || Object.getOwnPropertyDescriptor(each, key)?.value);
    }
  }
  return found;
}

function snapshot(req, res) {
  const list = (prefix, object, builtIn) =>
    Object.keys(object ?? {}).filter((key) => !(builtIn && key in builtIn)).map((key) => [prefix + key, contents(object[key])]);
  return new Map([...list("req.", req, NODE_REQUEST), ...list("res.", res, NODE_RESPONSE), ...list("res.locals.", res.locals), ...list("header.", res.getHeaders())]);
}

/** Compares two snapshots. Returns the header's value, or undefined if nothing has changed. */
function describeChanges(before, after) {
  const names = [...new Set([...before.keys(), ...after.keys()])];
  const isSame = (old = [undefined], now = [undefined]) => old.length === now.length && old.every((each, index) => Object.is(each, now[index]));
  return names.filter((name) => !IGNORED.includes(name) && !isSame(before.get(name), after.get(name))).map(encodeURIComponent).join() || undefined;
}

/** `headers` are those of the stored response. */
function guardReplay(res, headers, loggedOnly) {
  const names = new Set(String(headers[UNSTORED_HEADER] ?? "").split(",").map(unescape).filter((name) => !loggedOnly.includes(name)));
  for (const stored of Object.keys(headers)) names.delete(`header.${stored}`);
  const onRead = (name) => {
    // After Node's `end`, no reader can change the body.
    if (!names.has(name) || res.writableEnded || res.destroyed) return;
    // A filter could catch an exception and send the body. In an asynchronous filter, an exception would end the process.
    res.destroy();
    warnFailure("a replay was cut off", new Error(
      `earlier middleware read ${name}, which the handler set and a replay lacks. Move a filter into skippedOnReplay(…) ` +
        `inside idempotent(…). If the reader never changes the body, add "${name}" to the option loggedOnly.`,
    ));
  };
  const watch = (object, prefix) => {
    for (const name of names) {
      if (!object || !name.startsWith(prefix)) continue;
      const key = name.slice(prefix.length);
      let value = object[key];
      // A logger that prints the whole object must not count as a reader.
      Reflect.defineProperty(object, key, { configurable: true, enumerable: Object.hasOwn(object, key), get: () => (onRead(name), value), set: (next) => (value = next) });
    }
    return object;
  };
  watch(res.req, "req.");
  watch(res, "res.");
  watch(res.locals, "res.locals.");
  for (const method of ["getHeader", "hasHeader"]) {
    const original = res[method];
    res[method] = (name) => (onRead(`header.${String(name).toLowerCase()}`), original.call(res, name));
  }
  const { getHeaders } = res;
  res.getHeaders = () => watch(getHeaders.call(res), "header.");
}

module.exports = { UNSTORED_HEADER, describeChanges, guardReplay, snapshot };
