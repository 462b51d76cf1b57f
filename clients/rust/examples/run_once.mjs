// Runs an operation once with ioredis: run_once.mjs HOST PORT KEY FINGERPRINT RESULT.
// Prints `executed`, `replayed`, `pending` or `conflict`, and the result, if any.

import { randomBytes } from "node:crypto";
import { createRequire } from "node:module";

// In an application: import Redis from "ioredis"
const Redis = createRequire(import.meta.url)("ioredis");

export function connect(host, port) {
  return new Redis(port, host, {
    // By default, ioredis resends a command after a lost reply. A resent BEGIN would find its own record and report
    // `pending`, which hides the connection error.
    autoResendUnfulfilledCommands: false,
    maxRetriesPerRequest: 0,
  });
}

/** Returns `[outcome, result]`. If `work` throws, the record stays pending until its deadline. */
export async function runOnce(server, key, fingerprint, work, ttlMs = 86_400_000) {
  const owner = randomBytes(16).toString("hex"); // a new token for each attempt
  // Results are binary, so callBuffer must be used: decoding them as text would corrupt them.
  const [state, stored] = await server.callBuffer("IDEM", key, "BEGIN", fingerprint, owner, ttlMs);
  if (state.toString() === "completed") return ["replayed", stored];
  if (state.toString() !== "acquired") return [state.toString(), undefined]; // do not run the work
  const result = await work();
  // If this throws, the result may still be stored. Do not send ABORT; a later BEGIN shows the state.
  if ((await server.call("IDEM", key, "COMPLETE", fingerprint, owner, result)) === 0) {
    console.error("the result was not stored: the record has expired");
  }
  return ["executed", result];
}

const [host, port, key, fingerprint, result] = process.argv.slice(2);
const server = connect(host, Number(port));
const [outcome, value] = await runOnce(server, key, fingerprint, async () => Buffer.from(result));
console.log(value === undefined ? outcome : `${outcome} ${value}`);
server.disconnect();
