// ioredis or node-redis through Sentinel: sentinel.mjs ioredis|node-redis default|recommended SENTINEL_PORT…
//
// Sets each key that arrives on stdin, and prints the key once a primary has acknowledged the write.
// The script only repeats a failed command. The library has to find the new primary.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

// The packages are in NODE_PATH, which `import` ignores.
const require = createRequire(import.meta.url);
const [library, settings, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const report = (error) => console.error(String(error));

const recommended = {
  ioredis: {
    socketTimeout: 3000,
    connectTimeout: 1000,
    sentinelCommandTimeout: 1000,
    retryStrategy: () => 100,
    // A resent ONCE, LIMIT or transaction would take effect twice.
    autoResendUnfulfilledCommands: false,
  },
  "node-redis": {
    scanInterval: 3000,
    maxCommandRediscovers: 0,
    sentinelClientOptions: { pingInterval: 500, socket: { connectTimeout: 1000, socketTimeout: 1000 } },
  },
};
const options = { name: "idem", ...(settings === "default" ? {} : recommended[library]) };

let client;
if (library === "ioredis") {
  const Redis = require("ioredis");
  client = new Redis({ sentinels, ...options }).on("error", report);
} else {
  client = require("redis").createSentinel({ sentinelRootNodes: sentinels, ...options }).on("error", report);
  await client.connect();
}

for await (const key of createInterface({ input: process.stdin })) {
  while ((await client.set(key, "1").catch(report)) !== "OK") await sleep(50);
  console.log(key);
}
process.exit(0);
