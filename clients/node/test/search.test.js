// A paused node must not delay a search. The conformance suite measures that only for a client that was connected before.
import assert from "node:assert/strict";
import { test } from "node:test";
import { internal } from "./support.js";

const never = () => new Promise(() => {});

test("the search for a primary asks the other nodes again while one is paused", async () => {
  const open = new Set();
  const sentinel = (address, connect) => ({
    create() {
      const driver = { connect, address: () => address, close: () => open.delete(driver) };
      return open.add(driver), driver;
    },
  });
  let refusals = 2;
  const electing = async () => assert.ok(refusals-- === 0);
  const search = new (internal("search.js").PrimarySearch)([sentinel("paused", never), sentinel("new", electing)]);
  await search.connect();
  assert.deepEqual([search.address(), open.size], ["new", 1]);
  search.close();
  assert.equal(open.size, 0);
});

test("the router does not wait for the map of a paused node", async () => {
  let lookups = 0;
  const readMap = async () => (lookups++ === 0 ? never() : { nodes: [], owner: () => "new" });
  assert.equal(await new (internal("router.js").Router)({ seeds: ["a", "b"], readMap }).owner("k"), "new");
});
