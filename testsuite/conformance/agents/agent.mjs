// The agent of the Node package: ../README.md describes the protocol.
import { readFileSync } from "node:fs";

// The package finds ioredis through NODE_PATH.
import { Executor, IdemError, NoEffect, RedisStore, digest, isRetryable } from "../../../clients/node/index.js";

function openStore({ kind, urls, tls: files, deployment, timeout_ms: timeoutMs }) {
  const tls = files && Object.fromEntries(Object.entries(files).map(([name, path]) => [name, readFileSync(path)]));
  return new RedisStore(urls, { clusterName: kind === "cluster" ? "idem" : undefined, shards: kind === "shards", tls, deployment, timeoutMs });
}

const messages = (error) => (error ? [error.message, ...messages(error.cause)] : []);

function describe(error) {
  const kind = error instanceof IdemError ? error.kind : "work";
  const { key, value, forgotten, retryAfterMs } = error;
  return { kind, retryable: isRetryable(error), message: messages(error).join(": "), key, value, forgotten, retry_after_ms: retryAfterMs };
}

class Refused extends Error {}
const NO_EFFECT_FOR = { refused: [Refused], everything: [Error] };

const print = (id, event, fields) => console.log(JSON.stringify({ id, event, ...fields }));

/** A running call and its unread instructions. */
class Call {
  #instructions = [];
  #wake;
  #executor;

  constructor(id, executor) {
    this.#executor = executor;
    this.print = print.bind(null, id);
  }

  push(instruction) {
    this.#instructions.push(instruction);
    this.#wake?.();
  }

  async #next(signal) {
    while (!signal?.aborted && this.#instructions.length === 0) await new Promise((resolve) => (this.#wake = resolve));
    signal?.throwIfAborted();
    return this.#instructions.shift();
  }

  work = async (operation) => {
    operation.signal.addEventListener("abort", () => (this.print("signalled"), this.#wake?.()));
    this.print("began", { key: operation.key, fence: operation.fence?.toString() });
    const { once, refusal } = this.#executor;
    for (;;) {
      const { do: action, name, value, block_ms, key, is_listed } = await this.#next(operation.signal);
      if (block_ms) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, block_ms);
      if (action === "return") return value;
      if (action === "fail") throw new Error("the work failed");
      if (action === "no_effect") throw new NoEffect("the work had no effect");
      if (action === "refuse") throw refusal;
      if (action === "nest") return once.runOnce(key, () => Promise.reject(refusal), { noEffectFor: is_listed ? [Refused] : undefined });
      if (action === "derive") this.print("derived", { value: operation.derive(name) });
    }
  };

  resolve = async ({ key, derive, owner, forgotten, createdAt, name, note, traceId }) => {
    const label = { name, note, trace_id: traceId };
    this.print("resolving", { key, derived: derive("bank"), owner: String(owner), forgotten, created_at_ms: createdAt?.getTime(), ...label });
    const { do: action, value = null } = await this.#next();
    if (action === "refuse") throw this.#executor.refusal;
    return { action: { return: "complete", run_again: "runAgain", unknown: "unknown" }[action], value };
  };
}

const executors = new Map();
const calls = new Map();

const REQUESTS = {
  open({ id, store, options: { repeat_unlimited, ...options } = {} }) {
    const named = Object.entries(options).map(([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value]);
    const settings = Object.fromEntries(named);
    if (repeat_unlimited) settings.repeatForMs = Infinity;
    const counts = new Map();
    settings.onOutcome = (outcome) => counts.set(outcome, (counts.get(outcome) ?? 0) + 1);
    executors.set(id, { once: new Executor(openStore(store), settings), counts, refusal: new Refused("the provider refused the request") });
    print(id, "opened");
  },
  async run({ id, executor, key, fingerprint, retention_ms, created_at_ms, operation, value_only, resolver, no_effect_for, name, note }) {
    const { once } = executors.get(executor);
    const call = new Call(id, executors.get(executor));
    calls.set(id, call);
    const options = {
      fingerprint: fingerprint ?? undefined,
      retentionMs: retention_ms ?? undefined,
      createdAt: created_at_ms ?? undefined,
      resolveAbandoned: resolver ? call.resolve : undefined,
      noEffectFor: NO_EFFECT_FOR[no_effect_for],
      name: name ?? undefined,
      note: note ?? undefined,
    };
    const method = (value_only ? "run" : "execute") + (operation ? "Operation" : "Once");
    const result = await once[method](key, call.work, options).finally(() => calls.delete(id));
    if (value_only) print(id, "value", { value: result });
    else print(id, result.outcome, { value: result.value, stored: result.stored, owner: result.owner?.toString(), forgotten: result.forgotten });
  },
  async sweep({ id, executor, name }) {
    const call = new Call(id, executors.get(executor));
    calls.set(id, call);
    try {
      for await (const { error, ...report } of executors.get(executor).once.sweep(name, call.resolve)) {
        print(id, "swept", { ...report, message: error && messages(error).join(": ") });
      }
    } finally {
      calls.delete(id);
    }
    print(id, "done");
  },
  count: ({ id, executor, outcome }) => print(id, "count", { value: executors.get(executor).counts.get(outcome) ?? 0 }),
  idle: ({ id, executor }) => executors.get(executor).once.idle().then(() => print(id, "idle")),
  digest: ({ id, value }) => print(id, "digest", { value: digest(value) }),
};

async function serve(request) {
  if (request.do in REQUESTS) await REQUESTS[request.do](request);
  else calls.get(request.id)?.push(request);
}

/** Unlike `node:readline`, this does not end a line at U+2028 or U+2029, which JSON leaves unescaped. */
async function* readLines(stream) {
  let rest = "";
  for await (const chunk of stream.setEncoding("utf8")) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop();
    yield* lines;
  }
}

for await (const line of readLines(process.stdin)) {
  const request = JSON.parse(line);
  serve(request).catch((error) => print(request.id, "error", describe(error)));
}
process.stdout.write("", () => process.exit());
