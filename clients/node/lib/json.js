// The default codec, and the values that it and `digest` accept.
//
// `JSON.stringify` turns a Map, a Promise, an Observable or private fields into `{}`. An operation would then complete
// without its result, or even without its effect, and two different requests would have one fingerprint.
"use strict";

const { InvalidError } = require("./errors.js");

/** The methods of thenables, subscribables and iterators. The fields of such an object are not its content. */
const PRODUCING_METHODS = ["then", "subscribe", "next", Symbol.iterator, Symbol.asyncIterator];

/** A test runner such as Jest has its own `Object.prototype`, so the check cannot compare with this one. */
function isPlainObject(value) {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || (Object.getPrototypeOf(prototype) === null && Object.keys(prototype).length === 0);
}

/** Whether the own enumerable fields of any object can stand for it, as those of a receipt do. */
function isRecord(object) {
  if (object instanceof Error || Error.isError(object)) return false;
  return Object.keys(object).length > 0 && !PRODUCING_METHODS.some((name) => typeof object[name] === "function");
}

function refuse(path, what) {
  throw new InvalidError(`${path} is ${what}, which JSON cannot hold; use null, booleans, finite numbers, strings, arrays and plain objects`);
}

function requirePlainObject(object, path) {
  if (!isPlainObject(object)) refuse(path, `an instance of ${object.constructor?.name || "a class"}`);
  const symbol = Object.getOwnPropertySymbols(object).find((key) => Object.getOwnPropertyDescriptor(object, key).enumerable);
  if (symbol) refuse(`${path}[${String(symbol)}]`, "a property with a symbol as its name");
}

const pathTo = (path, key) => (/^[A-Za-z_$][\w$]*$/.test(key) ? `${path}.${key}` : `${path}[${JSON.stringify(key)}]`);

/**
 * Returns a copy that has only JSON's values and `undefined`. Each getter and each `toJSON` runs once.
 * A fingerprint must not use `acceptsInstances`, because a private field would vanish from it.
 */
function toPlain(root, { acceptsInstances = false } = {}) {
  const ancestors = new Set();
  function copy(given, key, path) {
    if (ancestors.has(given)) refuse(path, "a circular reference");
    const value = typeof given?.toJSON === "function" ? given.toJSON(key) : given;
    if (value === undefined || value === null || ["string", "boolean"].includes(typeof value) || Number.isFinite(value)) return value;
    if (typeof value !== "object") refuse(path, typeof value === "number" ? value : `a ${typeof value}`);
    ancestors.add(given);
    const result = Array.isArray(value) ? Array.from(value, (item, index) => copy(item, String(index), `${path}[${index}]`)) : copyObject(value, path);
    ancestors.delete(given);
    return result;
  }
  function copyObject(object, path) {
    if (!(acceptsInstances && isRecord(object))) requirePlainObject(object, path);
    return Object.fromEntries(Object.entries(object).map(([key, item]) => [key, copy(item, key, pathTo(path, key))]));
  }
  return copy(root, "", "value");
}

const JSON_CODEC = {
  encode: (value) => JSON.stringify(toPlain(value, { acceptsInstances: true })) ?? "null",
  decode(bytes) {
    try {
      return JSON.parse(bytes.toString());
    } catch {
      // The error of `JSON.parse` quotes the result.
      throw new SyntaxError("the result is not JSON");
    }
  },
};

module.exports = { JSON_CODEC, toPlain };
