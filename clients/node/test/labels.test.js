// The name, the note and the lifetime of a failed request.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryStore } from "idemd";
import { idempotency } from "idemd/express";
import { require, serve } from "./support.js";

const DAY_MS = 86_400_000;
const crash = () => Promise.reject(new Error("the bank has timed out"));
const renderError = (error, _req, res, _next) => res.status(500).send(error.message);
const showLabel = ({ name, note }) => ({ action: "complete", respond: (res) => res.json([name, note]) });

function cases(express) {
  /** Serves the routes that `mount(app, route)` adds. Their handler always fails. */
  async function start(t, options, mount = (app, route) => app.post("/", route)) {
    const shop = { store: new MemoryStore(), outcomes: [], commands: [], runs: 0 };
    const send = shop.store.send.bind(shop.store);
    shop.store.send = (command) => (shop.commands.push(command[2]), send(command));
    const onOutcome = (outcome) => shop.outcomes.push(outcome);
    const idempotent = idempotency(shop.store, { namespace: "shop", principal: () => "ada", scope: "acme", onOutcome, ...options });
    const app = express();
    mount(app, idempotent(() => (shop.runs++, crash())));
    shop.post = await serve(t, app.use(renderError));
    shop.names = async () => (await send(["IDEMSCAN", "0"]))[1].map((fields) => String(fields.at(-1)));
    return shop;
  }

  test("the name has the patterns of all mounts, and nothing of the request", async (t) => {
    const shop = await start(t, {}, (app, route) => {
      const orders = express.Router().post("/:order/pay", route).post("/", route);
      app.use("/shops/:shop", express.Router().use("/v1.0/order-book", orders));
      app.use("/refunds", express.Router().post("/", route));
      app.use(express.Router().post("/plain/:id", route));
      app.use("/tenants/:tenant", express().use("/tips", express.Router().post("/:id", route)));
      app.use("/anything/:id", route);
    });
    const paths = ["/shops/ada/v1.0/order-book/17/pay?to=ada", "/SHOPS/ada/v1.0/order-book", "/REFUNDS", "/plain/ada", "/tenants/ada/tips/17", "/anything/ada"];
    for (const [key, path] of paths.entries()) await shop.post({ key: String(key), path });
    const keepsMounts = express.Router().use("/a", crash).stack.some((layer) => layer.rawPath ?? layer.regexp);
    const patterns = keepsMounts
      ? [" /shops/:shop/v1.0/order-book/:order/pay", " /shops/:shop/v1.0/order-book", " /refunds", " /plain/:id", " /tenants/:tenant/tips/:id", ""]
      : [" /*/*/:order/pay", " /*/*", " /*", " /plain/:id", " /tenants/:tenant/*/:id", ""];
    assert.deepEqual(await shop.names(), patterns.map((pattern) => `shop POST${pattern}`));
  });

  test("a mount with a regular expression adds nothing of the request either", async (t) => {
    const shop = await start(t, {}, (app, route) => app.use([/^\/[a-z]+/, "/0"], express.Router().post("/pay", route)));
    for (const customer of ["ada", "bob"]) await shop.post({ key: customer, path: `/${customer}/pay` });
    const [first, second] = await shop.names();
    assert.match(first, /^shop POST .*\/pay$/);
    assert.equal(first, second);
  });

  test("the resolver gets the label of the failed request, and its response counts as resolved", async (t) => {
    const shop = await start(t, { namespace: "n".repeat(8192), note: (req) => req.get("order"), resolveAbandoned: showLabel });
    await shop.post({ headers: { order: "t".repeat(128) } });
    shop.store.advance(120_000);
    const { text, headers } = await shop.post();
    assert.match(text, /^\["n{111}~[0-9a-f]{16}","t{128}"\]$/);
    assert.equal(headers["idempotent-replayed"], "true");
    await shop.post();
    assert.deepEqual([shop.outcomes, shop.commands.join(" ")], [["failed", "resolved", "replayed"], "BEGIN BEGIN INSPECT COMPLETE BEGIN"]);
  });

  test("a resolver's run again is counted beside the request's outcome", async (t) => {
    const shop = await start(t, { note: () => 17, resolveAbandoned: ({ note }) => ({ action: note === "17" ? "runAgain" : "unknown" }) });
    await shop.post();
    shop.store.advance(120_000);
    await shop.post();
    assert.deepEqual(shop.outcomes, ["failed", "run_again", "failed"]);
  });

  test("a note that fails or does not fit is an error before BEGIN", async (t) => {
    for (const [note, message] of [[crash, /timed out/], [() => "é".repeat(123), /256/], [() => ({}), /note must be/]]) {
      const shop = await start(t, { note });
      assert.match((await shop.post()).text, message);
      assert.deepEqual([shop.outcomes, shop.commands], [["refused"], []]);
    }
  });

  test("a failed request stays for a week after its last retry, unless keepUnresolved is set", async (t) => {
    for (const [keepUnresolved, expected] of [[undefined, [1, 1, 1, 2]], [true, [1, 1, 1, 1]], [false, [1, 2, 3, 4]]]) {
      const shop = await start(t, { keepUnresolved });
      const runs = [];
      for (const days of [0, 7, 7, 7.5]) {
        shop.store.advance(days * DAY_MS);
        await shop.post();
        runs.push(shop.runs);
      }
      assert.deepEqual([runs, shop.commands.includes("INSPECT")], [expected, false]);
    }
  });
}

for (const module of ["express4", "express"]) describe(module, () => cases(require(module)));
