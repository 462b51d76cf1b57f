// Runs the examples of the README in processes of their own, and compiles the types. The conformance suite runs each worker's `handle`.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { API, ModuleKind, ScriptTarget, formatDiagnostics } from "typescript/sync";
import { Server, readTree, require, until } from "./support.js";

const server = await new Server().start();
const node = async (...args) => (await promisify(execFile)(process.execPath, args, { timeout: 120_000 })).stdout.trim();
const examples = [...readTree("clients/node/README.md").matchAll(/```[jt]s\n(.*?)```/gs)].map(([, code]) => code);
assert.equal(examples.length, 12, "each example needs a test");
const [firstCall, worker, sms, policies, sweep, express, routeResolver, nestjs, bullmq, severalEffects, routeTest, stores] = examples;

const MODULES = ["idemd", "idemd/express", "idemd/nestjs", "idemd/testing"];
const DECORATORS = { experimentalDecorators: true, emitDecoratorMetadata: true, target: ScriptTarget.ES2025 };

/** The bank records the reference of each charge in a file, which survives the process. */
writeFileSync("shop.mjs", `
  import fs from "node:fs";
  export const bank = {
    Declined: class extends Error {},
    outages: 0,
    async charge({ token, reference }) {
      if (bank.outages-- > 0) throw Object.assign(new Error("The bank is busy."), { status: 409 });
      if (token === "stolen") throw new bank.Declined();
      fs.appendFileSync("charges", reference + "\\n");
      return "ch_1";
    },
    findCharge: async ({ reference }) => (fs.readFileSync("charges", "utf8").includes(reference) ? "ch_1" : undefined),
  };
  export const queue = {};
`);
const PRELUDE = `
  import fs from "node:fs";
  const cart = { cardToken: "visa", cents: 500, createdAt: Date.now() };
  const countCharges = () => fs.readFileSync("charges", "utf8").split("\\n").length;
  const suspended = new Set();
  const suspend = (user) => suspended.add(user);
  const logIn = (req) => (req.user = { id: "ada" });
  const authenticate = (req, res, next) => (logIn(req), next());
  const authorize = (req, res, next) => (suspended.has(req.user.id) ? res.sendStatus(403) : next());
  class AuthGuard { canActivate = (context) => !suspended.has(logIn(context.switchToHttp().getRequest()).id); }
  class CreatePayment {}
`;
const run = (code) => node("--input-type=module", "-e", PRELUDE + code.replaceAll("127.0.0.1:7379", server.address));

/** Runs the README's test on `code`. A decline must then be replayed, and a failure of the bank must still block its retry after two days. */
const runRoute = (code, end = "") => run(`
  import assert from "node:assert/strict";
  import { MemoryStore } from "idemd";
  const store = new MemoryStore();
  ${code.replace('"redis://127.0.0.1:7379"', "store").replace(/waitMs: 10_?000/, "waitMs: 10")}
  ${routeTest}
  suspended.clear();
  cart.cardToken = "stolen";
  assert.deepEqual([(await send("declined")).status, (await send("declined")).status], [402, 402]);
  bank.outages = 1;
  await send("failed");
  assert.match((await send("failed")).text, /problem:in-progress/);
  store.advance(2 * 86_400_000);
  assert.match((await send("failed")).text, /problem:abandoned/);
  ${end}`);

function chargesOnce(name, body) {
  test(name, async (t) => {
    writeFileSync("charges", "");
    await body(t);
    assert.match(readFileSync("charges", "utf8"), /^[\w-]+\n$/);
  });
}

test("the first call prints the README's output and exits by itself", async () => {
  const [, output] = readTree("clients/node/README.md").match(/```text\n(.*?)\n```/s);
  assert.equal(await node("--input-type=module", "-e", firstCall.replace("127.0.0.1:7379", server.address)), output);
});

chargesOnce("the Express example passes its test", () => runRoute(express));

chargesOnce("the resolver of the Express example finds the charge of a timeout", async () => {
  const output = await run(`
    import { MemoryStore } from "idemd";
    import request from "supertest";
    const store = new MemoryStore();
    ${express.replace('"redis://127.0.0.1:7379", {', () => `store, { ${routeResolver}`)}
    const { charge } = bank;
    bank.charge = (payment) => charge(payment).then(() => Promise.reject(new Error("The bank has timed out.")));
    const time = Date.now().toString(16).padStart(12, "0");
    const key = time.slice(0, 8) + "-" + time.slice(8) + "-7000-8000-000000000000";
    const send = (sent = key) => request(app).post("/payments").set("Idempotency-Key", sent).send(cart);
    const failed = await send();
    store.advance(120_000);
    const resolved = await send();
    console.log(failed.status, resolved.status, resolved.text, (await send(key.replace("-7000-", "-4000-"))).status);`);
  assert.equal(output, '500 201 {"receipt":"ch_1"} 400');
});

chargesOnce("the NestJS example passes its test, and has the header in OpenAPI", async () => {
  using ts = new API();
  const { outputText } = ts.transpileModule(nestjs, { compilerOptions: { ...DECORATORS, module: ModuleKind.ESNext } });
  const output = await runRoute(`${outputText}
    import { NestFactory } from "@nestjs/core";
    import { SwaggerModule } from "@nestjs/swagger";
    const nest = await NestFactory.create({ module: class {}, controllers: [PaymentsController] }, { logger: false, rawBody: true });
    const app = (await nest.init()).getHttpServer();`, `
    console.log(JSON.stringify(SwaggerModule.createDocument(nest, {}).paths["/payments"].post.parameters));
    await nest.close();`);
  assert.deepEqual(JSON.parse(output), [{ name: "Idempotency-Key", in: "header", required: true, schema: { type: "string" } }]);
});

chargesOnce("the sweep completes a charged order, and enqueues the other one", async () => {
  const output = await run(`
    import { MemoryStore } from "idemd";
    const store = new MemoryStore();
    ${worker.replace('"redis://127.0.0.1:7379"', "store")}
    queue.enqueue = (id) => console.log("enqueued", id);
    const { charge: chargeAtBank } = bank;
    bank.charge = async (payment) => {
      if (payment.reference === "charged") await chargeAtBank(payment);
      throw new Error("The bank has timed out.");
    };
    for (const id of ["charged", "unpaid"]) await pay({ id, ...cart }).catch(() => {});
    store.advance(60_000);
    ${sweep}
    bank.findCharge = undefined;
    console.log(await pay({ id: "charged", ...cart }));`);
  assert.equal(output, "enqueued unpaid\nch_1");
});

/** Starts a Redis for BullMQ. Returns a function that runs the README's worker after `setup`, with short times, and then `script`. */
async function startBullmq(t) {
  const socket = join(mkdtempSync(resolve("redis-")), "socket");
  const redis = spawn("redis-server", ["--port", "0", "--unixsocket", socket, "--save", ""], { stdio: "ignore" });
  t.after(() => redis.kill("SIGKILL"));
  await once(redis, "spawn");
  await until(() => existsSync(socket));
  return ({ setup = "", opening = '"redis://127.0.0.1:7379", { holdMs: 1000,', script }) => run(`
    const connection = { path: ${JSON.stringify(socket)} };
    ${setup}
    ${worker.replace('"redis://127.0.0.1:7379", {', opening)}
    ${bullmq.replaceAll("30_000", "10").replace("}, { connection", "$&, lockDuration: 500, stalledInterval: 100")}
    const nextEnd = async () => {
      const job = await new Promise((resolve) => worker.on("completed", resolve).on("failed", (job) => job.finishedOn && resolve(job)));
      console.log([await job.getState(), job.returnvalue, job.attemptsMade].join(" "));
    };
    ${script}
    await Promise.all([worker.close(), orders.close()]);`);
}

chargesOnce("in BullMQ, only a failure of the bank uses an attempt, and a conflict fails at once", async (t) => {
  const runWorker = await startBullmq(t);
  const setup = `
    import { MemoryStore } from "idemd";
    const store = new MemoryStore();
    const send = store.send.bind(store);
    const failures = { BEGIN: 3, COMPLETE: 3 };
    store.send = async (command) => {
      if (failures[command[2]]-- > 0) throw new Error("The server is down.");
      const reply = await send(command);
      if (String(reply) === "pending") store.advance(500);
      return reply;
    };
    bank.outages = 1;`;
  const script = `
    await Promise.all([nextEnd(), orders.add("order", { id: "1000", ...cart })]);
    worker.removeAllListeners("completed").removeAllListeners("failed");
    await Promise.all([nextEnd(), orders.add("order", { id: "1000", ...cart, cents: 1 })]);`;
  const output = await runWorker({ setup, opening: "store, { holdMs: 500, retryForMs: 0, confirmForMs: 1,", script });
  assert.equal(output, "completed ch_1 2\nfailed  1");
});

chargesOnce("a BullMQ job survives two crashes of its worker", async (t) => {
  const runWorker = await startBullmq(t);
  const setup = "bank.charge = () => process.kill(process.pid, 9);";
  for (const adding of ['await orders.add("order", { id: "1003", ...cart });', ""]) {
    await assert.rejects(runWorker({ setup, script: `${adding} await nextEnd();` }), { signal: "SIGKILL" });
  }
  assert.match(await runWorker({ script: "await nextEnd();" }), /^completed ch_1 /);
});

chargesOnce("the next worker replays the charge, and ships", async () => {
  const code = `${worker} const order = { id: "1001", ...cart }; const ship = ({ id }) => console.log(id, receipt); ${severalEffects}`;
  await assert.rejects(run(code.replace("if (receipt !==", "process.kill(process.pid, 9); $&")), { signal: "SIGKILL" });
  assert.equal(await run(code), "1001 ch_1");
});

chargesOnce("the resolver finds the shipment of a worker that has died", async () => {
  const code = `
    ${worker}
    const order = { id: "1002", ...cart };
    const ship = () => process.kill(process.pid, 9);
    const findShipment = (key) => (console.log(key), { tracking: "t_1" });
    ${severalEffects.replace('prefix: "shop:shipment:",', "$& holdMs: 1000,")}`;
  await assert.rejects(run(code), { signal: "SIGKILL" });
  const isPending = (error) => assert.match(error.stderr, /PendingError/);
  let output;
  while (!output) output = await run(code).catch(isPending);
  assert.equal(output, "1002");
});

test("the stores of the example accept their options", async () => {
  await run(`const [ca, password] = ["", "p/w"]; ${stores}`);
});

test("require and import give the same exports", async () => {
  for (const module of MODULES) {
    for (const [name, value] of Object.entries(require(module))) assert.equal((await import(module))[name], value);
  }
});

/** Declares the clients that the workers import. */
const SHOP_TYPES = `
  export interface Order { id: string; cardToken: string; cents: number; createdAt: Date }
  export interface Sms { id: string; to: string; text: string; createdAt: number }
  interface Receipt { id: string; at: Date }
  export const bank: {
    Declined: new () => Error;
    charge(request: { token: string; cents: number; reference: string; timeoutMs: number }): Promise<Receipt>;
    findCharge(query: { reference: string }): Promise<Receipt | undefined>;
  };
  export const provider: {
    RateLimited: new (retryAfter: number) => Error;
    send(request: { to: string; text: string; timeoutMs: number }): Promise<string>;
    find(query: { to: string; text: string; since: Date }): Promise<string | undefined>;
  };
  export const queue: Record<"ack" | "retryLater" | "deadLetter", (message: Order | Sms, detail: unknown) => Promise<void>> & {
    enqueue(id: string): Promise<void>;
  };
`;

/** Saves the workers, and the SMS worker with each other resolver, as TypeScript. Only the parameters of their functions get a type. */
function writeTypedWorkers() {
  writeFileSync("shop.d.mts", SHOP_TYPES);
  const variants = policies.split("\n\n").map((policy) => sms.replace(/^ {4}createdAt: .*?^ {4}\},/ms, () => policy));
  assert.equal(new Set([sms, ...variants]).size, 3);
  return [worker + sweep, sms, ...variants].map((code, index) => {
    const typed = code.replace(/(function \w+\(order)\)/g, '$1: import("./shop.mjs").Order)').replace(/(function \w+\(sms)\)/g, '$1: import("./shop.mjs").Sms)');
    writeFileSync(`worker-${index}.ts`, typed);
    return `worker-${index}.ts`;
  });
}

test("the types and the printed workers pass tsc --strict", () => {
  const own = ["types.ts", ...writeTypedWorkers(), ...MODULES.map((module) => require.resolve(module).replace(/js$/, "d.ts"))];
  const options = { ...DECORATORS, strict: true, module: ModuleKind.NodeNext, lib: ["lib.es2025.d.ts"], types: ["node"] };
  using ts = new API();
  const program = ts.createProgram(own, options);
  // Checking the libraries too would take long, and --skipLibCheck would also skip the package.
  const errors = own.flatMap((file) => [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]);
  assert.equal(formatDiagnostics([...program.getProgramDiagnostics(), ...program.getGlobalDiagnostics(), ...errors], program), "");
});
