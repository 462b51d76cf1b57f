// Stripe's SDK calls a backend through the gateway. stripe_sdk.py has the same steps.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const Stripe = require("stripe");

const [gatewayPort, backendPort] = process.argv.slice(2);
const stripe = new Stripe("sk_test_ada", { host: "127.0.0.1", port: gatewayPort, protocol: "http", telemetry: false });
const charge = (amount, idempotencyKey, options) => stripe.charges.create({ amount }, { idempotencyKey, maxNetworkRetries: 0, ...options });

(async () => {
  await assert.rejects(charge(5, "k"), { statusCode: 502, rawType: "api_error", message: /was not sent/ });
  let runs = 0;
  const backend = http.createServer(() => runs++).listen(backendPort, "127.0.0.1");
  await once(backend, "listening");

  // The backend responds only after the first attempt has timed out and a duplicate has failed.
  const arrived = once(backend, "request");
  const retrying = charge(5, "k", { timeout: 500, maxNetworkRetries: 20 });
  const [, running] = await arrived;
  const retried = new Promise((resolve) => stripe.once("request", resolve));
  await retried;
  await assert.rejects(charge(5, "k"), { statusCode: 409, rawType: "idempotency_error", message: /still running/ });
  running.end('{"id": "ch_1"}');
  const result = await retrying;
  assert.deepEqual([result.id, result.lastResponse.headers["idempotent-replayed"], runs], ["ch_1", "true", 1]);

  await assert.rejects(charge(6, "k"), { statusCode: 409, rawType: "idempotency_error", message: /differs/ });
  await assert.rejects(charge(5, "a b"), { type: "StripeIdempotencyError" });
  console.log("ok");
  process.exit();
})();
