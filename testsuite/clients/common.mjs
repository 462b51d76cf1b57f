// Helpers for the two Node scripts. README.md describes their arguments and output.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

export const [host, port, protocol, target] = process.argv.slice(2);
/** The protocol version that a connection must negotiate. */
export const resp = protocol === "default" ? 3 : Number(protocol);
/** The limit for every wait, in milliseconds. */
const TIMEOUT = 20_000;

/** Values that a client would corrupt if it treated them as text. */
export const BINARY = [
  Buffer.alloc(0),
  Buffer.from("\r\n"),
  Buffer.from([0]),
  Buffer.from(Array.from({ length: 256 }, (_, byte) => byte)),
  Buffer.from("ff fe 0d 0a 24 2d 31 0d 0a".replaceAll(" ", ""), "hex"),
  Buffer.alloc(1_000_000, Buffer.from([0xc3, 0x28])),
];

/** Strict deep equality, except that Maps and objects are compared by their entries. */
export function equal(found, expected) {
  assert.deepEqual(plain(found), plain(expected));
}

function plain(value) {
  if (Buffer.isBuffer(value)) return `bytes ${value.toString("hex")}`;
  if (Array.isArray(value)) return value.map(plain);
  if (value instanceof Map) return plain(Object.fromEntries(value));
  if (value !== null && typeof value === "object") {
    return Object.fromEntries(Object.entries(value).map(([name, entry]) => [name, plain(entry)]));
  }
  return value;
}

/** Asserts that `promise` rejects with an error that contains `text`, and returns the error. */
export async function fails(promise, text) {
  let found;
  try {
    found = await promise;
  } catch (error) {
    assert.ok(`${error.constructor.name}: ${error.message}`.includes(text), `${error} does not contain ${text}`);
    return error;
  }
  assert.fail(`an error with "${text}" expected, found ${JSON.stringify(found)}`);
}

export function contains(text, part) {
  assert.ok(String(text).includes(part), `${JSON.stringify(String(text))} does not contain ${part}`);
}

/** Waits until `done` returns a truthy value, and returns that value. */
export async function until(what, done) {
  const end = Date.now() + TIMEOUT;
  for (;;) {
    const found = await done();
    if (found) return found;
    assert.ok(Date.now() < end, `timed out waiting until ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Asks the test to kill and restart the server. */
export async function restart() {
  console.log("restart");
  equal((await lines.next()).value, "restarted");
}

/** Runs the requested steps, then exits, so that an open client cannot keep the process alive. */
export async function run(steps) {
  for (const name of process.argv.slice(6)) {
    // A missing reply leaves no stack trace, so report the name of the step.
    const watchdog = setTimeout(() => {
      console.error(`${name} timed out`);
      process.exit(1);
    }, 2 * TIMEOUT);
    await steps[name]();
    clearTimeout(watchdog);
    console.log(`ok ${name}`);
  }
  process.exit(0);
}
