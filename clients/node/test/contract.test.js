// The contract cases and golden vectors that the Rust crates also pass.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { MemoryStore, RedisStore } from "idemd";
import { storageKey } from "idemd/express";
import { Server, VECTORS, internal, readTree, treePath, until } from "./support.js";

const { Store } = internal("store.js");
const envelope = internal("http/envelope.js");
const { fingerprint } = internal("http/keys.js");

const QUOTED = String.raw`"[^"]*"(?:\*\d+)?`;

function toBytes(word) {
  const [, text, count = 1] = /^"(.*)"(?:\*(\d+))?$/.exec(word) ?? [, word];
  const unescaped = text.replace(/\\\\|\\x(..)/g, (_, hex) => (hex ? String.fromCharCode(parseInt(hex, 16)) : "\\"));
  return Buffer.from(unescaped.repeat(count), "latin1");
}

/** Uses the store's typed methods where they can express the command. */
async function execute({ store, send }, words) {
  const [name, key, action, fingerprint, owner, last, option, holdMs] = words;
  const shape = `${name} ${action} ${words.length} ${option ?? ""}`.trim();
  const attempt = { key, fingerprint, owner };
  if (shape === "IDEM COMPLETE 6") return Number(await store.complete(attempt, last));
  if (shape === "IDEM ABORT 5") return Number(await store.abort(attempt));
  if (shape !== "IDEM BEGIN 6" && shape !== "IDEM BEGIN 8 HOLD") return send([String(name), ...words.slice(1)]);
  const reply = await store.begin({ ...attempt, retentionMs: last, holdMs });
  delete reply.forgotten;
  return Object.values(reply).map((part) => (part instanceof Date ? String(part.getTime()) : part));
}

/** Splits the text after an opening bracket into the patterns of its items, which can have brackets too. */
function splitItems(text) {
  const items = [];
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of text.slice(0, -1).matchAll(new RegExp(`${QUOTED}|:[-\\d.]+|any|nil|[[\\]{}]`, "g"))) {
    if (depth === 0) start = index;
    depth += Number("[{".includes(token)) - Number("]}".includes(token));
    if (depth === 0) items.push(text.slice(start, index + token.length));
  }
  return items;
}

function matches(pattern, reply) {
  const rest = pattern.slice(1);
  if (pattern === "any") return true;
  if (pattern === "nil") return reply === null;
  if ("-!".includes(pattern[0])) return reply instanceof Error && !reply.mayHaveRun && rest.split("…").every((part) => reply.message.includes(part));
  if (reply === null || reply instanceof Error) return false;
  if (pattern[0] === "+") return String(reply) === rest;
  if (pattern[0] === ":") return reply >= Number(rest.split("..")[0]) && reply <= Number(rest.split("..").at(-1));
  if (pattern[0] === '"') return toBytes(pattern).equals(Buffer.from(reply));
  const items = Array.isArray(reply) ? reply : Object.entries(reply).flat();
  const patterns = splitItems(rest);
  return items.length === patterns.length && patterns.every((item, index) => matches(item, items[index]));
}

async function runCase([title, ...lines], store, { expire, restart }) {
  const replies = [];
  for (const line of lines.filter((line) => line && !/^(#|ours-only|redis>=)/.test(line))) {
    const [, verb, rest] = /^(\S+) ?(.*)$/.exec(line);
    if (verb.endsWith(">")) {
      replies.push(await execute(store, rest.match(new RegExp(`${QUOTED}|\\S+`, "g")).map(toBytes)).catch((error) => error));
    } else if (verb.endsWith("<")) {
      const reply = replies.shift();
      if (!matches(rest, reply)) assert.fail(`${title}: expected ${rest}, got ${String(reply).slice(0, 200)}`);
    } else if (verb === "until-expired") {
      await expire(rest);
    } else {
      assert.equal(verb, "restart");
      await restart();
    }
  }
}

// The package uses no command that changes the state of a connection.
const cases = readdirSync(treePath("protocol/testdata/contract"))
  .filter((file) => /^(abort|age|begin|complete|errors|extend|fence|hold|idemscan|inspect|keep|label|repeat|restart|results|retryable)\.case$/.test(file))
  .flatMap((file) => readTree(`protocol/testdata/contract/${file}`).split(/^== /m).slice(1))
  .filter((text) => !/> (MULTI|SELECT|HELLO|CLIENT)/.test(text));
const memoryCases = cases.filter((text) => !/^\w*> (?!IDEM|EXISTS|PTTL|PING|NOSUCH)/im.test(text));

test(`MemoryStore: ${memoryCases.length} contract cases`, async () => {
  assert.ok(memoryCases.length > 50);
  for (const text of memoryCases) {
    const memory = new MemoryStore();
    const send = memory.send.bind(memory);
    const ttlMs = async (key) => (await send(["IDEM", key, "INSPECT"]))?.[9] ?? -2;
    const others = { PTTL: ttlMs, EXISTS: async (key) => Number((await ttlMs(key)) > 0), PING: () => "PONG" };
    memory.send = async (command) => others[command[0]]?.(command[1]) ?? send(command);
    await runCase(text.split("\n"), { store: new Store(memory), send: memory.send }, { expire: async (key) => memory.advance(await ttlMs(key)), restart() {} });
  }
});

test(`RedisStore: ${cases.length} contract cases`, async () => {
  assert.ok(cases.length > 50);
  const server = await new Server().start();
  const store = new RedisStore(server.url, { timeoutMs: 30_000 });
  const expire = (key) => until(async () => (await store.send(["EXISTS", key])) === 0);
  const restart = () => (store.disconnect(), server.stop().then(() => server.start()));
  for (const text of cases) {
    await store.send(["FLUSHALL"]);
    await store.send(["HORIZON", "CLEAR"]);
    await runCase(text.split("\n"), { store: new Store(store), send: (command) => store.send(command) }, { expire, restart });
  }
});

const golden = (name) => readTree(`clients/rust-http/testdata/${name}`).trim();
const BINARY = Buffer.from([0, 255, 13, 10]);

test("keys and fingerprints equal the golden vectors", () => {
  const principal = { authenticationType: "Bearer", issuer: "https://issuer.example", subject: "ada" };
  const ada = { namespace: "shop", principal, scope: "acme", method: "POST", path: "/payments" };
  const minimal = { namespace: "n", principal: "x", scope: "é", method: "DELETE", path: "/a%2Fb/" };
  const vectors = {
    "storage-key-full.txt": storageKey({ ...ada, key: "8e03978e" }),
    "storage-key-bytes.txt": storageKey({ ...minimal, key: '"\\' }),
    "fingerprint-full.hex": fingerprint({ ...ada, query: "dry=1", contentType: "application/json", body: '{"amount":5}' }),
    "fingerprint-bare.hex": fingerprint({ ...ada, body: "" }),
    "fingerprint-bytes.hex": fingerprint({ ...minimal, query: "", contentType: "", body: BINARY }),
  };
  for (const [name, value] of Object.entries(vectors)) assert.equal(value, golden(name), name);
});

test("derived ids of requests equal the shared vectors", () => {
  for (const { key, fingerprint, name, derived } of VECTORS.http_derived) assert.equal(internal("digest.js").derive(name, key, fingerprint), derived);
});

test("owners equal the shared vectors", () => {
  const { cleanHost, formatOwner, hasHttpMark, isRepeatable, newOwner, ringIdOf } = internal("marks.js");
  const { token, made, read } = VECTORS.owners;
  for (const { ring, kind, repeatable, host, pid, owner } of made) {
    const record = { encryptionKey: ring && { ringId: ring }, isHttp: kind === "http", repeatForMs: repeatable ? 1 : undefined };
    assert.equal(formatOwner(record, token, cleanHost(host), pid), owner);
  }
  for (const { owner, ring, kind, repeatable } of read) {
    assert.equal(ringIdOf(Buffer.from(owner)), ring ?? undefined, owner);
    assert.deepEqual([hasHttpMark(Buffer.from(owner)), isRepeatable(Buffer.from(owner))], [kind !== "plain", repeatable], owner);
  }
  assert.match(newOwner({}), new RegExp(`^idemd1:[0-9a-f]{32}@[\\w.-]+:${process.pid}$`));
  assert.equal(new Set(Array.from({ length: 1000 }, () => newOwner({}))).size, 1000);
});

test("notes and derived names equal the shared vectors", () => {
  const { derivedName, makeLabel, readLabel } = internal("label.js");
  for (const { stored, note, trace_id: traceId } of VECTORS.labels.notes) {
    assert.deepEqual(readLabel(undefined, Buffer.from(stored)), { name: "", note, traceId });
    assert.equal(makeLabel("", note, traceId || undefined).note, stored);
  }
  for (const { full, stored } of VECTORS.labels.derived_names) assert.equal(derivedName(full), stored);
});

test("envelopes equal the golden vectors, and damaged envelopes are rejected", () => {
  const headers = {
    "last-modified": "Wed, 21 Oct 2015 07:28:00 GMT",
    "content-type": "application/json",
    "content-language": ["en", "de"],
    etag: '"1"',
  };
  const vectors = {
    full: { status: 201, headers, body: Buffer.from('{"a":1}') },
    empty: { status: 204, headers: {}, body: Buffer.alloc(0) },
    bytes: { status: 599, headers: { "content-type": "text/csv; charset=iso-8859-1" }, body: BINARY },
  };
  const rejects = (hex) => assert.throws(() => envelope.decode(Buffer.from(hex, "hex")), { code: "malformedEnvelope" });
  for (const [name, response] of Object.entries(vectors)) {
    const hex = golden(`envelope-${name}.hex`);
    assert.equal(envelope.encode(response).toString("hex"), hex);
    assert.deepEqual(envelope.decode(Buffer.from(hex, "hex")), response);
    for (let length = 0; length < hex.length; length += 2) rejects(hex.slice(0, length));
    rejects(`${hex}00`);
  }
  // Status 101, status 204 with a body, header number 5, and a line feed in a header.
  ["0100650000000000", "0100cc000000000161", "0100c80105000000000000", "0100c8010100010a00000000"].forEach(rejects);
  for (const hex of VECTORS.replay_headers.malformed) {
    assert.throws(() => envelope.decode(Buffer.from(hex, "hex")), { code: hex.startsWith("01") ? "malformedEnvelope" : "envelopeVersion" });
  }
});

test("problem documents have the texts of the Rust layer", () => {
  const { PROBLEMS, Problem } = internal("http/problem.js");
  const source = readTree("clients/rust-http/src/problem.rs").replace(/\{\w*\}/g, "Idempotency-Key");
  for (const code of Object.keys(PROBLEMS)) {
    const { type, title, detail } = JSON.parse(new Problem(code).response({ problemBase: "", keyHeader: "Idempotency-Key" }).body);
    for (const text of type === "about:blank" ? [detail] : [type, title, detail]) assert.ok(source.includes(`"${text}"`), text);
  }
});
