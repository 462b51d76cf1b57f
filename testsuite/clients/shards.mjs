// The cluster client of ioredis or node-redis behind the command line of clients/examples: shards.mjs Ioredis|NodeRedis

import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

// The packages are in NODE_PATH, which `import` ignores.
const require = createRequire(import.meta.url);
const urls = process.env.IDEMD_NODES.split(",").map((node) => `redis://${node}`);
const login = { username: process.env.IDEMD_USER, password: process.env.IDEMD_PASSWORD };
const report = (error) => console.error(String(error));

let send;
if (process.argv[2] === "Ioredis") {
  const { Cluster, Command } = require("ioredis");
  // Without `retryDelayOnFailover: 0`, the client resends a command whose reply is lost. With it, the caller refreshes the slots.
  const client = new Cluster(urls, { retryDelayOnFailover: 0, redisOptions: { ...login, socketTimeout: 3000 } }).on("error", report);
  const command = (args) => Object.assign(new Command("IDEM", args, { replyEncoding: "utf8" }), { getKeys: () => [args[0]] });
  send = (args) => client.sendCommand(command(args)).catch((error) => {
    client.refreshSlotsCache();
    throw error;
  });
} else {
  const defaults = { ...login, pingInterval: 500, socket: { socketTimeout: 3000, reconnectStrategy: 100 } };
  const options = { rootNodes: urls.map((url) => ({ url })), defaults, topologyRefreshOnReconnectionAttemptStrategy: 100 };
  const client = await require("redis").createCluster(options).on("error", report).connect();
  send = (args) => client.sendCommand(args[0], false, ["IDEM", ...args]);
}

async function idem(...args) {
  for (; ; await sleep(100)) {
    const reply = await send(args).catch(report);
    if (reply !== undefined) return reply;
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [order, amount] = line.split(" ");
  const [key, owner] = [`payments:${order}`, randomUUID()];
  const [state, result] = await idem(key, "BEGIN", amount, owner, "600000", "RETRYABLE");
  if (state === "acquired") {
    console.log("charged", order);
    console.log(order, (await idem(key, "COMPLETE", amount, owner, owner)) === 1 ? owner : "error: lost");
  } else {
    console.log(order, state === "completed" ? result : `error: ${state}`);
  }
}
process.exit(0);
