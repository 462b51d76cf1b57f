// Servers and a faulty proxy for the tests.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, readdirSync, renameSync } from "node:fs";
import http from "node:http";
import { createRequire } from "node:module";
import net from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

export const require = createRequire(import.meta.url);
const PACKAGE = dirname(require.resolve("idemd"));
export const LONG = process.env.IDEM_LONG === "1";
export const internal = (path) => require(join(PACKAGE, "lib", path));
export const treePath = (path) => join(PACKAGE, "../..", path);
export const readTree = (path) => readFileSync(treePath(path), "utf8");
export const VECTORS = JSON.parse(readTree("clients/testdata/vectors.json"));

const { Connection } = internal("connection.js");
const { inTime } = internal("timeout.js");

/** Each process has its own loopback address, so no other test can take the port of a stopped server. */
const HOST = `127.${100 + (process.pid >> 16)}.${(process.pid >> 8) & 255}.${process.pid & 255}`;
let nextPort = 21_000;

const children = [];
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));

export class Server {
  host = HOST;
  port = nextPort++;
  address = `${this.host}:${this.port}`;
  url = `redis://${this.address}`;
  #dir = mkdtempSync(join(tmpdir(), "idemd-"));
  #login;
  #connecting;

  constructor(login) {
    this.#login = { database: 0, ...login };
  }

  /** Without `realTimeouts`, the server suspects no other node, so a busy machine cannot move a primary. */
  async start(options = [], { realTimeouts = false } = {}) {
    const args = ["--dir", this.#dir, "--auto-init=yes", "--bind", this.host, "--port", this.port, "--wal-segment-bytes", "1mb", ...options];
    if (!realTimeouts) args.push("--member-timeout-ms", "50000", "--failover-timeout-ms", "60000", "--member-lag-ms", "0");
    if (process.env.IDEM_TEST_CONFIG && !args.includes("--config")) args.push("--config", process.env.IDEM_TEST_CONFIG);
    const child = (this.process = spawn(process.env.IDEMD, args, { stdio: ["ignore", "pipe", "pipe"] }));
    children.push(child);
    const log = buffer(child.stderr);
    const ready = Promise.race([once(child.stdout, "data"), log.then((text) => assert.fail(`idemd exited: ${text}`))]);
    await inTime("ready line of idemd", 60_000, ready);
    for (const handle of [child, child.stdout, child.stderr]) handle.unref();
    return this;
  }

  /** Starts a server that allows a retention of 90 days, and moves every result to disk. */
  startWithStorage() {
    return this.start(["--idem-max-ttl-ms", "7776000000", "--result-memory-bytes", "1"]);
  }

  /** Waits until the only result is on disk, and hides its file. Returns a function that restores the file. */
  async hideResult() {
    await until(async () => /results_on_disk:1\b/.test(await this.send("INFO", "results")));
    const results = join(this.#dir, "results");
    const [file, hidden] = [join(results, readdirSync(results)[0]), join(this.#dir, "hidden")];
    renameSync(file, hidden);
    return () => renameSync(hidden, file);
  }

  /** Starts a process that replies LOADING for ever, because its primary is missing. */
  startLoading() {
    const args = ["--dir", `${this.#dir}-loading`, "--bind", this.host, "--port", this.port, "--replicaof", "127.0.0.1:1"];
    children.push((this.process = spawn(process.env.IDEMD, args, { stdio: "ignore" })));
    this.process.unref();
  }

  async stop(signal = "SIGKILL") {
    this.#connecting = undefined;
    this.process.ref();
    this.process.kill(signal);
    await inTime("exit of idemd", 60_000, once(this.process, "exit"));
  }

  /** Unlike a RedisStore, this also works while the server has no deployment id. */
  send(...command) {
    const reopen = async () => {
      const connection = new Connection(this.address);
      await connection.open(this.#login);
      return connection;
    };
    this.#connecting = this.#connecting?.then((connection) => (connection.isOpen ? connection : reopen()), reopen) ?? reopen();
    return inTime("reply", 30_000, this.#connecting.then((connection) => connection.send(command)));
  }

  async state(key) {
    return (await this.send("IDEM", key, "INSPECT"))?.[1].toString() ?? "missing";
  }
}

/**
 * Forwards to `server` and lists the IDEM actions in `actions`. `faults[action]` breaks the connection at the next such
 * command: "reply" drops the reply, and "request" drops the command.
 * New connections go to `target`, and `cut()` closes the open ones. With `hidesDeployment`, the server lacks that command.
 */
export async function startProxy(server) {
  const proxy = { host: HOST, port: nextPort++, target: server, actions: [], faults: {} };
  proxy.url = `redis://${HOST}:${proxy.port}`;
  const clients = [];
  proxy.cut = () => clients.splice(0).forEach((client) => client.destroy());
  const listener = net.createServer((client) => {
    clients.push(client);
    const upstream = net.connect(proxy.target.port, proxy.target.host).on("error", () => {}).unref().on("close", () => client.destroy());
    let fault;
    client.unref().on("error", () => {}).on("close", () => upstream.destroy());
    upstream.on("data", (data) => (fault ? client.destroy() : client.write(data)));
    client.on("data", (data) => {
      if (proxy.hidesDeployment && data.includes("DEPLOYMENT")) return void upstream.write("*1\r\n$7\r\nUNKNOWN\r\n");
      for (const [action] of data.toString("latin1").matchAll(/BEGIN|COMPLETE|ABORT/g)) {
        proxy.actions.push(action);
        fault ??= proxy.faults[action];
        delete proxy.faults[action];
      }
      if (fault === "request") client.destroy();
      else upstream.write(data);
    });
  });
  await once(listener.listen(proxy.port, HOST).unref(), "listening");
  return proxy;
}

/** Polls until `condition` returns a truthy value. */
export async function until(condition) {
  for (const end = performance.now() + 60_000; performance.now() < end; await sleep(20)) {
    const value = await condition();
    if (value) return value;
  }
  assert.fail(`timed out: ${condition}`);
}

export function gate() {
  const { promise, resolve } = Promise.withResolvers();
  return Object.assign(promise, { open: resolve });
}

/** Returns a function that returns the process warnings of test `t`, one per line. */
export function recordWarnings(t) {
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  return () => mock.calls.map((call) => call.arguments[0]).join("\n");
}

/** Resolves at the next process warning that matches `pattern`. Concurrent tests can use it. */
export async function nextWarning(pattern) {
  const messages = [];
  const listener = ({ message }) => messages.push(message);
  process.on("warning", listener);
  await until(() => messages.some((message) => pattern.test(message))).finally(() => process.off("warning", listener));
}

export const mustNotRun = () => assert.fail("the work ran");

/** Serves `app` during test `t`. Returns a function that sends a request. A header with the value null is omitted. */
export async function serve(t, app) {
  const listener = app.listen(0, "127.0.0.1");
  await once(listener, "listening");
  t.after(() => listener.close().closeAllConnections());
  return async ({ key = "k", body = "{}", headers, ...options } = {}) => {
    const all = Object.entries({ "idempotency-key": key, "content-type": "application/json", user: "ada", ...headers });
    const target = { host: "127.0.0.1", port: listener.address().port, method: "POST", agent: false, ...options };
    const request = http.request({ ...target, headers: Object.fromEntries(all.filter(([, value]) => value !== null)) });
    const [response] = await once(request.on("error", () => {}).end(body), "response");
    return { status: response.statusCode, headers: response.headers, text: (await buffer(response)).toString("latin1") };
  };
}
