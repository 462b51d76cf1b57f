// The Node package with its defaults, behind the command line of clients/examples. The argument is Ioredis or NodeRedis.
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");
const { Executor } = require("../../clients/node");

const name = process.env.IDEMD_CLUSTER;
const nodes = process.env.IDEMD_NODES.split(",").map((node) => ({ host: node.split(":")[0], port: Number(node.split(":")[1]) }));
const client = process.argv[2] === "Ioredis"
  ? new (require("ioredis"))({ name, sentinels: nodes, lazyConnect: true })
  : require("redis").createSentinel({ name, sentinelRootNodes: nodes });
const once = new Executor(client, { prefix: "payments:" });

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const [order, fingerprint] = line.split(" ");
    console.log(order, await once.runOnce(order, () => (console.log("charged", order), randomUUID()), { fingerprint }));
  }
})();
