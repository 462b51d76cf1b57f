// Shards and their clients for the tests.
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { Executor } from "idemd";
import { Server, require, until } from "./support.js";

/** The clients keep the libraries' defaults: offline queues and resends. */
export const CLUSTERS = {
  ioredis: ({ host, port }, { natMap, ...redisOptions } = {}) =>
    new (require("ioredis").Cluster)([{ host, port }], { lazyConnect: true, natMap, redisOptions }),
  "node-redis": ({ host, port }, { natMap, tls, ...login } = {}) =>
    require("redis").createCluster({
      rootNodes: [{ url: `redis${tls ? "s" : ""}://${host}:${port}` }],
      nodeAddressMap: natMap,
      defaults: { ...login, socket: tls && { tls: true, ...tls } },
    }),
};
// The limits are far above the defaults, because a stalled machine must not fail a test.
export const PATIENT = { retryForMs: 100_000, waitMs: 100_000, commandTimeoutMs: 100_000 };
export const executor = (client, options) => new Executor(client, { prefix: "p:", settleForMs: 100_000, ...PATIENT, ...options });

/** Repeats the command until it succeeds, because a shard may have no primary yet. */
export function shards(...words) {
  const args = ["shards", ...words.map((word) => word.address ?? word)];
  const run = () => promisify(execFile)(join(dirname(process.env.IDEMD), "idemctl"), args, { timeout: 60_000 });
  return until(() => run().catch((error) => console.error(error.message)));
}

export function startShard(t, size) {
  const nodes = Array.from({ length: size }, () => new Server());
  const peers = size > 1 ? ["--cluster-nodes", nodes.map(({ address }) => address).join()] : [];
  t.after(() => nodes.forEach((node) => node.process.kill("SIGKILL")));
  return Promise.all(nodes.map((node) => node.start(["--cluster-enabled", "yes", ...peers])));
}

/** Two shards. The first owns the tag `{b}`, and the second owns `{a}`. */
export async function startPair(t) {
  const pair = [...(await startShard(t, 1)), ...(await startShard(t, 1))];
  await shards("create", ...pair);
  return pair;
}
