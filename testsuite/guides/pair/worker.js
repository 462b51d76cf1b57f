// The worker of clients/node/README.md. Its arguments are the shop's port, its consumers, and both servers' URLs.
"use strict";

const { Executor, RedisStore, digest, isRetryable } = require("../../../clients/node");

const [port, consumers, ...urls] = process.argv.slice(2);
const store = new RedisStore(urls, { clusterName: "idem" });
const once = new Executor(store, { prefix: "shop:charge:", retentionMs: 7 * 86_400_000 });

async function shop(action, fields) {
  const body = JSON.stringify({ worker: "node", ...fields });
  const response = await fetch(`http://127.0.0.1:${port}/${action}`, { method: "POST", body });
  return response.json();
}

function pay(order) {
  return once.runOnce(order.id, () => shop("charge", { order }), {
    fingerprint: digest([order.card_token, order.cents]),
    async resolveAbandoned() {
      const receipt = await shop("find_charge", { order });
      return receipt ? { action: "complete", value: receipt } : { action: "runAgain" };
    },
  });
}

async function consume() {
  for (;;) {
    const order = await shop("deliver");
    await pay(order).then(
      (receipt) => shop("ack", { order, receipt }),
      (error) => shop("reject", { order, error: String(error), is_retryable: isRetryable(error) }),
    );
  }
}

for (let started = 0; started < Number(consumers); started++) consume();
