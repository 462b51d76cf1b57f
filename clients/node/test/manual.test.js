// Runs the examples of the README in processes of their own, and compiles the types.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { promisify } from "node:util";
import { Server, readTree, require, until } from "./support.js";

const server = await new Server().start();
// The order of the examples is older than this server.
await server.send("HORIZON", "CLEAR");
const node = async (...args) => (await promisify(execFile)(process.execPath, args)).stdout.trim();
const examples = [...readTree("clients/node/README.md").matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code);
assert.equal(examples.length, 7, "each example needs a test");
const [firstCall, payment, steps, express, memoryStore, expressTest, stores] = examples;
const worker = `${payment} console.log(await pay(order));`;

const MODULES = ["idemd", "idemd/express", "idemd/testing"];

/** The provider records its charges in a file, which survives the worker. */
const PRELUDE = `
  import fs from "node:fs";
  const order = { id: "1001", card: "visa", cents: 500, createdAt: "${new Date(Date.now() - 3_600_000).toISOString()}" };
  const findCharge = async (id) => fs.readFileSync("charges", "utf8").includes(id) && "receipt";
  async function charge({ id }) {
    fs.appendFileSync("charges", id + "\\n");
    if (globalThis.dieAfterCharge) process.kill(process.pid, "SIGKILL");
    return "receipt";
  }
  const authenticate = (req, res, next) => ((req.user = { id: "ada", tenant: "acme" }), next());
  const authorize = (req, res, next) => (req.get("Authorization") === "Bearer viewer" ? res.sendStatus(403) : next());
  const renderError = (error, req, res, next) => res.sendStatus(error.status ?? 500);
  class CardDeclined extends Error {}
  class ConnectionRefused extends Error {}
`;
const run = (code) => node("--input-type=module", "-e", PRELUDE + code.replace("127.0.0.1:7379", server.address));
const rejectsAnotherAmount = (code) => assert.rejects(run(`order.cents = 900; ${code}`), { stderr: /kind: 'conflict'/ });

function chargesOnce(name, body) {
  test(name, async () => {
    writeFileSync("charges", "");
    await body();
    assert.match(readFileSync("charges", "utf8"), /^[\w-]+\n$/);
  });
}

test("the first call prints the README's output and exits by itself", async () => {
  const [, output] = readTree("clients/node/README.md").match(/```text\n(.*?)\n```/s);
  assert.equal(await node("--input-type=module", "-e", firstCall.replace("127.0.0.1:7379", server.address)), output);
});

test("the payment stores a decline, frees its key after a refused connection, and keeps it after a timeout", async () => {
  const output = await run(`${payment}
    for (const Failure of [CardDeclined, ConnectionRefused, Error]) {
      for (charge of [() => Promise.reject(new Failure("timeout")), () => "receipt"]) {
        console.log(await pay({ ...order, id: Failure.name }).catch((error) => error.kind ?? error.message));
      }
    }`);
  assert.deepEqual(output.split("\n"), ["{ declined: true }", "{ declined: true }", "no_effect", "receipt", "timeout", "pending"]);
});

chargesOnce("the payment asks the bank about a forgotten order", async () => {
  assert.equal(await run(`await charge(Object.assign(order, { id: "old", createdAt: "2020-01-01" })); ${worker}`), "receipt");
});

chargesOnce("the next worker completes the operation of a killed worker", async () => {
  const dying = `globalThis.dieAfterCharge = true; ${worker.replace("holdMs: 60_000", "holdMs: 1000")}`;
  // On a slow machine, the hold can end before the charge.
  await until(() => run(dying).catch((error) => error.signal === "SIGKILL"));
  const [, , , fingerprint, , owner] = await server.send("IDEM", "payments:1001", "INSPECT");
  const begin = () => server.send("IDEM", "payments:1001", "BEGIN", fingerprint, "probe", "1", "HOLD", "1");
  await until(async () => String((await begin())[0]) === "abandoned");
  assert.equal(await run(worker), "receipt");
  const record = await server.send("IDEM", "payments:1001", "INSPECT");
  assert.deepEqual([String(record[1]), record[5]], ["completed", owner]);
  await rejectsAnotherAmount(worker);
});

chargesOnce("the next worker resumes after the finished step", async () => {
  const code = `${steps.replace("prefix:", "holdMs: 4000, waitMs: 60_000, prefix:")} console.log(receipt)`;
  const dying = code.replace('await step("ledger"', "process.kill(process.pid, 9); $&");
  await assert.rejects(run(dying), { signal: "SIGKILL" });
  assert.equal(await run(`const ledger = { post: (_, fence) => console.log(typeof fence) }; ${code}`), "bigint\nreceipt");
});

test("the example of MemoryStore gets its outcome", async () => {
  assert.equal(await run(`${memoryStore} console.log(outcome)`), "abandoned");
});

test("the stores of the example accept their options", async () => {
  await run(`const [ca, password] = ["", "p/w"]; ${stores}`);
});

chargesOnce("the Express example passes its test", async () => {
  await run(`${express}
    const countCharges = () => fs.readFileSync("charges", "utf8").split("\\n").length;
    ${expressTest}`);
});

test("require and import give the same exports", async () => {
  for (const module of MODULES) {
    for (const [name, value] of Object.entries(require(module))) assert.equal((await import(module))[name], value);
  }
});

test("the types pass tsc --strict", () => {
  const ts = require("typescript");
  const own = ["types.ts", ...MODULES.map((module) => require.resolve(module).replace(/js$/, "d.ts"))];
  const options = { strict: true, module: ts.ModuleKind.Node16, lib: ["lib.es2022.d.ts"], types: ["node"] };
  const program = ts.createProgram(own, options);
  // Checking the libraries too would take long, and --skipLibCheck would also skip the package.
  const errors = own.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file)));
  assert.equal(ts.formatDiagnostics(errors, ts.createCompilerHost(options)), "");
});
