// Lets several copies of this package work together in one process, as they must in a monorepo or beside a bundle.
//
// Each copy has classes and module variables of its own, so whatever crosses the API goes through the global symbol registry.
// Other versions use the same names: a class or a value whose shape changes incompatibly needs a new name.
"use strict";

/**
 * Makes `instanceof type` true for the instances of each copy's class with this name. A subclass keeps the ordinary check.
 * @template {Function} T
 * @param {string} name
 * @param {T} type
 * @returns {T}
 */
function shareClass(name, type) {
  const brand = Symbol.for(`idemd.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  /**
   * @this {Function}
   * @param {unknown} value
   * @returns {boolean}
   */
  function hasInstance(value) {
    if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
    return Object.getPrototypeOf(Object(value))?.[brand] === true;
  }
  return Object.defineProperty(type, Symbol.hasInstance, { value: hasInstance });
}

/**
 * Returns the process's only value with this name. The first copy that asks creates it.
 * @template T
 * @param {string} name
 * @param {() => T} create
 * @returns {T}
 */
function shareValue(name, create) {
  const symbol = Symbol.for(`idemd.${name}`);
  if (!(symbol in globalThis)) Object.defineProperty(globalThis, symbol, { value: create() });
  return Reflect.get(globalThis, symbol);
}

module.exports = { shareClass, shareValue };
