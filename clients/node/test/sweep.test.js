// Sweeps on a MemoryStore, as an application's tests run them. The conformance suite has the rules that all languages share.
import assert from "node:assert/strict";
import { test } from "node:test";
import v8 from "node:v8";
import { Executor, MemoryStore, NoEffect, StoreError } from "idemd";
import { Server, gate, mustNotRun, recordWarnings, until } from "./support.js";

const HOUR_MS = 3_600_000;
const crash = () => Promise.reject(new RangeError("the provider has timed out"));
const completing = ({ key }) => ({ action: "complete", value: key });
const summarize = async (reports) => (await Array.fromAsync(reports)).map(({ key, outcome }) => `${key}:${outcome}`).join(" ");

/** Returns an executor with an abandoned mail for each key. */
async function abandon(keys, options) {
  const store = new MemoryStore();
  const once = new Executor(store, { prefix: "p:", ...options });
  for (const key of keys) await assert.rejects(once.runOnce(key, crash, { name: "mail", note: "order 17" }), RangeError);
  store.advance(60_000);
  return { store, once };
}

test("a sweep is lazy, uses the codec, and gives its resolver what a call's resolver gets", async () => {
  const { once } = await abandon(["a", "b"], { codec: { encode: v8.serialize, decode: v8.deserialize } });
  const asked = [];
  const note = ({ derive, ...abandoned }) => asked.push({ ...abandoned, derived: derive("bank") });
  await once.executeOnce("a", mustNotRun, { resolveAbandoned: (abandoned) => (note(abandoned), { action: "unknown" }) });
  const reports = once.sweep("mail", (abandoned) => (note(abandoned), { action: "complete", value: new Date(7) }));
  assert.equal(asked.length, 1);
  assert.deepEqual((await reports.next()).value, { key: "a", note: "order 17", outcome: "completed", value: new Date(7) });
  await reports.return();
  assert.deepEqual(asked, [asked[0], asked[0]]);
  assert.deepEqual(await once.runOnce("a", mustNotRun), new Date(7));
  await assert.rejects(once.runOnce("b", mustNotRun), { kind: "abandoned" });
});

test("each failure of one operation is reported and logged, and the sweep continues", async (t) => {
  const warnings = recordWarnings(t);
  const answers = {
    undefined: () => Promise.reject(undefined),
    inner: () => Promise.reject(new StoreError()),
    misspelled: () => ({ action: "complete", valeu: 1 }),
    unstorable: () => ({ action: "complete", value: new Map() }),
  };
  const { once } = await abandon([...Object.keys(answers), Buffer.from([255]), "last"]);
  const reports = await Array.fromAsync(once.sweep("mail", (abandoned) => (answers[abandoned.key] ?? completing)(abandoned)));
  assert.deepEqual(
    reports.map(({ outcome, error }) => `${outcome} ${error?.kind}`),
    ["failed undefined", "failed store", "failed invalid", "failed unstorable", "failed invalid", "completed undefined"],
  );
  assert.equal(warnings().match(/the sweep has failed/g).length, 5);
});

test("a resolver's error frees no key of the work that runs the sweep", async (t) => {
  recordWarnings(t);
  const { once } = await abandon(["a"]);
  const work = async () => {
    for await (const { error } of once.sweep("mail", () => Promise.reject(new NoEffect()))) throw error;
  };
  await assert.rejects(once.runOnce("outer", work), NoEffect);
  await assert.rejects(once.runOnce("outer", mustNotRun), { kind: "pending" });
});

test("a failing store ends the sweep", async (t) => {
  recordWarnings(t);
  for (const failing of ["IDEMSCAN", "INSPECT", "COMPLETE"]) {
    const { store, once } = await abandon(["a", "b"], { retryForMs: 30, confirmForMs: 30 });
    const send = store.send.bind(store);
    store.send = (command) => (command.includes(failing) ? Promise.reject(new Error("down")) : send(command));
    await assert.rejects(once.sweep("mail", completing).next(), { kind: "store" });
    store.send = send;
    await once.idle();
  }
});

test("a sweep skips a key whose first COMPLETE is still on its way", async () => {
  const { store, once } = await abandon([]);
  const [send, sent, delivery] = [store.send.bind(store), gate(), gate()];
  store.send = (command) => (command[2] === "COMPLETE" ? (sent.open(), delivery.then(() => send(command))) : send(command));
  const call = once.runOnce("k", () => store.advance(60_000), { name: "mail" });
  await sent;
  assert.equal(await summarize(once.sweep("mail", mustNotRun)), "");
  delivery.open();
  await call;
});

test("a sweep can override repeatForMs", async () => {
  const { store, once } = await abandon(["a"], { repeatable: true });
  store.advance(22 * HOUR_MS);
  assert.equal(await summarize(once.sweep("mail", mustNotRun)), "a:run_again");
  assert.equal(await summarize(once.sweep("mail", completing, { repeatForMs: HOUR_MS })), "a:completed");
});

test("wrong arguments are refused", async () => {
  const { once } = await abandon([]);
  const wrong = [[completing], ["mail"], ["n".repeat(257), completing], ["\ud800", completing], ["mail", completing, { repeatFor: 1 }]];
  for (const args of wrong) await assert.rejects(once.sweep(...args).next(), { kind: "invalid" });
  for (const options of [{ name: 1 }, { note: null }, { note: "\ud800" }]) await assert.rejects(once.runOnce("k", mustNotRun, options), { kind: "invalid" });
});

test("a prefix is text, even if it is longer than the server's longest pattern", async () => {
  const server = await new Server().start();
  const memory = new MemoryStore();
  for (const store of [server.url, memory]) {
    for (const start of ["[x]?\\", "*".repeat(2000)]) {
      const [own, other] = ["a:", "b:"].map((end) => new Executor(store, { prefix: start + end, holdMs: 500 }));
      for (const once of [other, own]) await until(() => once.runOnce("k", crash).catch((error) => error instanceof RangeError));
      memory.advance(500);
      assert.equal(await until(() => summarize(own.sweep("", completing))), "k:completed");
    }
  }
});

test("MATCH selects the same keys in a MemoryStore as on the server", async () => {
  const stores = [await new Server().start(), { memory: new MemoryStore(), send(...command) { return this.memory.send(command); } }];
  for (const key of ["a", "b", "c", "ab", "a\n", "*", "]", "-", "\\", "é"]) {
    for (const store of stores) await store.send("IDEM", key, "BEGIN", "-", "owner", "600000");
  }
  for (const pattern of ["*", "?", "??", "a*", "\\*", "\\", "[ab]", "[^ab]", "[a-c]", "[c-a]", "[\\]]", "[a", "[]", "."]) {
    const [real, memory] = await Promise.all(stores.map(async (store) => (await store.send("IDEMSCAN", "0", "MATCH", pattern, "COUNT", "1000"))[1]));
    assert.deepEqual(...[memory, real].map((records) => records.map(([, key]) => String(key)).sort()), pattern);
  }
});
