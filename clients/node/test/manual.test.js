// Runs the examples of the README in processes of their own, and compiles the types.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import ts from "typescript";
import { Server, readTree, require, until } from "./support.js";

const server = await new Server().start();
const node = async (...args) => (await promisify(execFile)(process.execPath, args)).stdout.trim();
const examples = [...readTree("clients/node/README.md").matchAll(/```[jt]s\n(.*?)```/gs)].map(([, code]) => code);
assert.equal(examples.length, 8, "each example needs a test");
const [firstCall, recipe, express, nestjs, bullmq, severalEffects, routeTest, stores] = examples;

const MODULES = ["idemd", "idemd/express", "idemd/nestjs", "idemd/testing"];
const DECORATORS = { experimentalDecorators: true, emitDecoratorMetadata: true, target: ts.ScriptTarget.ES2022 };

/** The bank records its charges in a file, which survives the process. It also counts a repeated key, to show a second run. */
const PRELUDE = `
  import fs from "node:fs";
  const cart = { card: "visa", cents: 500 };
  const rows = new Map();
  const orders = { find: async (id) => rows.get(id), insertUnlessExists: async (order) => rows.set(order.id, order) };
  const bank = {
    outages: 0,
    async charge(_cart, { idempotencyKey }) {
      if (bank.outages-- > 0) throw new Error("503 Service Unavailable");
      fs.appendFileSync("charges", idempotencyKey + "\\n");
      return { id: "ch_1" };
    },
  };
  const countCharges = () => fs.readFileSync("charges", "utf8").split("\\n").length;
  const suspended = new Set();
  const suspend = (user) => suspended.add(user);
  const logIn = (req) => (req.user = { id: "ada", tenant: "acme" });
  const authenticate = (req, res, next) => (logIn(req), next());
  const authorize = (req, res, next) => (suspended.has(req.user.id) ? res.sendStatus(403) : next());
  const renderError = (error, req, res, next) => res.sendStatus(error.status ?? 500);
  class AuthGuard { canActivate = (context) => !suspended.has(logIn(context.switchToHttp().getRequest()).id); }
  class CreateOrder {}
  ${recipe}
`;
const run = (code) => node("--input-type=module", "-e", PRELUDE + code.replace("127.0.0.1:7379", server.address));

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

chargesOnce("the Express example passes its test", () => run(express + routeTest));

chargesOnce("the NestJS example passes its test, and has the header in OpenAPI", async () => {
  const { outputText } = ts.transpileModule(nestjs, { compilerOptions: { ...DECORATORS, module: ts.ModuleKind.ES2022 } });
  const output = await run(`${outputText}
    import { NestFactory } from "@nestjs/core";
    import { SwaggerModule } from "@nestjs/swagger";
    const nest = await NestFactory.create({ module: class {}, controllers: [OrdersController] }, { logger: false, rawBody: true });
    const app = (await nest.init()).getHttpServer();
    ${routeTest}
    console.log(JSON.stringify(SwaggerModule.createDocument(nest, {}).paths["/orders"].post.parameters));
    await nest.close();`);
  assert.deepEqual(JSON.parse(output), [{ name: "Idempotency-Key", in: "header", required: true, schema: { type: "string" } }]);
});

chargesOnce("a BullMQ job with five quick attempts survives a 503 of the bank", async (t) => {
  const socket = resolve("redis.sock");
  const redis = spawn("redis-server", ["--port", "0", "--unixsocket", socket, "--save", ""], { stdio: "ignore" });
  t.after(() => redis.kill("SIGKILL"));
  await once(redis, "spawn");
  await until(() => existsSync(socket));
  const output = await run(`
    import { Queue } from "bullmq";
    const connection = { path: ${JSON.stringify(socket)} };
    bank.outages = 1;
    ${bullmq.replace("holdMs: 30_000", "holdMs: 2000")}
    const queue = new Queue("orders", { connection });
    const end = new Promise((resolve) => worker.on("completed", resolve).on("failed", (job) => job.finishedOn && resolve(job)));
    await queue.add("order", { orderId: "1001", createdAt: Date.now(), ...cart }, { attempts: 5, backoff: { type: "fixed", delay: 10 } });
    const job = await end;
    console.log([await job.getState(), job.returnvalue?.charge, rows.size, job.attemptsMade].join(" "));
    await Promise.all([worker.close(), queue.close()]);`);
  assert.equal(output, "completed ch_1 1 2");
});

chargesOnce("the next worker replays the charge, and ships", async () => {
  const code = `const createdAt = ${Date.now()}; const ship = ({ charge }) => console.log(charge); ${severalEffects}`;
  await assert.rejects(run(code.replace("if (!order.declined)", "process.kill(process.pid, 9); $&")), { signal: "SIGKILL" });
  assert.equal(await run(code), "ch_1");
});

chargesOnce("the resolver finds the shipment of a worker that has died", async () => {
  const example = severalEffects.replaceAll("1001", "1002").replace('prefix: "shipments:",', "$& holdMs: 1000,");
  const code = `
    const createdAt = ${Date.now()};
    const ship = () => process.kill(process.pid, 9);
    const findShipment = (key) => (console.log(key), { tracking: "t_1" });
    ${example}`;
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

test("the types pass tsc --strict", () => {
  const own = ["types.ts", ...MODULES.map((module) => require.resolve(module).replace(/js$/, "d.ts"))];
  const options = { ...DECORATORS, strict: true, module: ts.ModuleKind.Node16, lib: ["lib.es2022.d.ts"], types: ["node"] };
  const program = ts.createProgram(own, options);
  // Checking the libraries too would take long, and --skipLibCheck would also skip the package.
  const errors = own.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file)));
  assert.equal(ts.formatDiagnostics(errors, ts.createCompilerHost(options)), "");
});
