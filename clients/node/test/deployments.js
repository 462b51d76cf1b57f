// Shards and their stores for the tests.
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { Executor, RedisStore } from "idemd";
import { Server, until } from "./support.js";

// The limits are far above the defaults, because a stalled machine must not fail a test.
export const PATIENT = { retryForMs: 100_000, waitMs: 100_000 };
export const sharded = ({ url }, options) => new RedisStore(url, { shards: true, timeoutMs: 100_000, ...options });
export const executor = (store, options) => new Executor(store, { prefix: "p:", confirmForMs: 100_000, ...PATIENT, ...options });

/** Repeats the command until it succeeds, because a shard may have no primary yet. */
export function shards(...words) {
  const args = ["shards", ...words.map((word) => word.address ?? word)];
  const run = () => promisify(execFile)(join(dirname(process.env.IDEMD), "idemctl"), args, { timeout: 60_000 });
  return until(() => run().catch((error) => console.error(error.message)));
}

export function startShard(t, size, settings) {
  const nodes = Array.from({ length: size }, () => new Server());
  const peers = size > 1 ? ["--cluster-nodes", nodes.map(({ address }) => address).join()] : [];
  t.after(() => nodes.forEach((node) => node.process.kill("SIGKILL")));
  return Promise.all(nodes.map((node) => node.start(["--shard", "yes", ...peers], settings)));
}

/** Two shards. The first owns the tag `{b}`, and the second owns `{a}`. */
export async function startPair(t) {
  const pair = [...(await startShard(t, 1)), ...(await startShard(t, 1))];
  await shards("create", ...pair);
  return pair;
}
