// The default codec, and the values that it and `digest` accept.
//
// `JSON.stringify` turns a Map, a Promise, an Observable or private fields into `{}`. An operation would then complete
// without its result, or even without its effect, and two different requests would have one fingerprint.
"use strict";

const { InvalidError } = require("./errors.js");

/** A test runner such as Jest has its own `Object.prototype`, so the check cannot compare with this one. */
function isPlainObject(value) {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || (Object.getPrototypeOf(prototype) === null && Object.keys(prototype).length === 0);
}

function refuse(path, what) {
  throw new InvalidError(`${path} is ${what}, which JSON cannot hold; use null, booleans, finite numbers, strings, arrays and plain objects`);
}

const pathTo = (path, key) => (/^[A-Za-z_$][\w$]*$/.test(key) ? `${path}.${key}` : `${path}[${JSON.stringify(key)}]`);

/** Returns a copy that has only JSON's values and `undefined`. Each getter and each `toJSON` runs once. */
function toPlain(root) {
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
    if (!isPlainObject(object)) refuse(path, `an instance of ${object.constructor?.name || "a class"}`);
    const symbol = Object.getOwnPropertySymbols(object).find((key) => Object.getOwnPropertyDescriptor(object, key).enumerable);
    if (symbol) refuse(`${path}[${String(symbol)}]`, "a property with a symbol as its name");
    return Object.fromEntries(Object.entries(object).map(([key, item]) => [key, copy(item, key, pathTo(path, key))]));
  }
  return copy(root, "", "value");
}

const JSON_CODEC = {
  encode: (value) => JSON.stringify(toPlain(value)) ?? "null",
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
