// One process of the shop in provider_outage.cjs. It retries its orders with the Node library until each has a result.
//
// The provider is the file `ledger`, with one line per charge. It does not deduplicate, so each wrong abort shows there.

const { appendFileSync } = require("node:fs");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");

const [address, host, kind, first, count] = process.argv.slice(2);
// The library reads the host's name when it loads.
require("node:os").hostname = () => host;
const { Executor, isRetryable } = require("../../../clients/node");
const { idempotency } = require("../../../clients/node/express.js");

const url = `redis://${address}`;
const orders = Array.from({ length: count }, (_, index) => String(Number(first) + index));
const RETRY_MS = 500;
// The test waits for the holds of the outage. Later holds must not end, even on a busy machine.
const HOLDS_MS = { down: 2000, up: 600_000 };

let provider = "down";
// An ordinary retry must not take the key that the test's own attempt has just freed.
let turn = Promise.resolve();
const inTurn = (step) => (turn = turn.then(step));

/** During the outage, every call times out. The provider has then charged the even orders, and has accepted no refund. */
function charge(order, id, isCharged = provider === "up" || (kind !== "refund" && order % 2 === 0)) {
  if (isCharged) appendFileSync("ledger", `${id} ${order}\n`);
  if (provider === "down") throw new Error("timeout");
  return { receipt: order };
}

/** Returns a function that tries an order once, and resolves to its result or to the reason why it has none yet. */
function worker() {
  const once = new Executor(url, { prefix: kind === "charge" ? "payments:charge:" : "shop:refund:" });
  return (order, { work = () => charge(order, order), ...options } = {}) =>
    once.runOnce(order, work, { fingerprint: "f", holdMs: HOLDS_MS[provider], ...options }).catch((error) => {
      if (error.message !== "timeout" && !isRetryable(error)) throw error;
      return error.name;
    });
}

async function route() {
  const options = { namespace: "shop", keyPrefix: "web:payments:", principal: () => "ada", scope: "default" };
  const handler = (req, res) => {
    const body = JSON.stringify(charge(req.headers["idempotency-key"], req.idempotency.derive("charge")));
    res.writeHead(201, { "content-type": "application/json" }).end(body);
  };
  const routes = Object.fromEntries(Object.entries(HOLDS_MS).map(([state, holdMs]) => [state, idempotency(url, { ...options, holdMs })(handler)]));
  // The adapter needs only `originalUrl` of Express.
  const server = http.createServer((req, res) => routes[provider](Object.assign(req, { originalUrl: req.url }), res, () => res.writeHead(500).end()));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  return async (order) => {
    const response = await fetch(`http://127.0.0.1:${server.address().port}/payments`, { method: "POST", headers: { "idempotency-key": order } });
    const text = await response.text();
    return response.ok ? JSON.parse(text) : String(response.status);
  };
}

(async () => {
  const attempt = kind === "request" ? await route() : worker();
  process.on("disconnect", () => process.exit());
  process.on("message", async ({ state, chargeAndTimeOut: order }) => {
    provider = state ?? provider;
    const work = () => {
      charge(order, order, true);
      throw new Error("timeout");
    };
    // A busy machine can end a short hold before the work begins.
    const options = { work, holdMs: HOLDS_MS.down, resolveAbandoned: () => ({ action: "runAgain" }) };
    await inTurn(async () => {
      while (order && (await attempt(order, options)) !== "Error") await sleep(RETRY_MS);
    });
    process.send("done");
  });
  const results = {};
  for (let open = orders; open.length > 0; await sleep(RETRY_MS)) {
    for (const order of open) results[order] = await inTurn(() => attempt(order));
    open = open.filter((order) => typeof results[order] === "string");
  }
  process.send({ results });
})();
