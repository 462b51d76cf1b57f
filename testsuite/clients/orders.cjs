// The Node package with its defaults, behind the command line of clients/examples.
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");
const { Executor, RedisStore } = require("../../clients/node");

const urls = process.env.IDEMD_NODES.split(",").map((node) => `redis://${node}`);
const once = new Executor(new RedisStore(urls, { clusterName: process.env.IDEMD_CLUSTER }), { prefix: "payments:" });

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const [order, fingerprint] = line.split(" ");
    console.log(order, await once.runOnce(order, () => (console.log("charged", order), randomUUID()), { fingerprint }));
  }
})();
