// A paused node must not delay a search. The conformance suite measures that only for a client that was connected before.
import assert from "node:assert/strict";
import { test } from "node:test";
import { internal } from "./support.js";

const { Router } = internal("router.js");
const never = () => new Promise(() => {});
const routesTo = (primary) => ({ ranges: [{ first: 0, last: 16383, primary }], nodes: [primary] });

test("a search asks the other nodes again while one is paused", async () => {
  let refusals = 2;
  const readRoutes = async (address) => (address === "paused" ? never() : (assert.ok(refusals-- === 0), routesTo("new")));
  assert.equal(await new Router(["paused", "new"], readRoutes, 60_000).primary("k"), "new");
});

test("a search asks a failed node last, because it may still name itself", async () => {
  for (let round = 0; round < 10; round++) {
    const router = new Router(["a", "b"], async (address) => routesTo(address), 60_000);
    const cutOff = await router.primary("k");
    router.suspect(cutOff);
    assert.notEqual(await router.primary("k"), cutOff);
  }
});
