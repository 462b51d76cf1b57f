// The application's other middleware: filters before ours, and parsers inside it.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate as tick } from "node:timers/promises";
import { gunzipSync, gzipSync } from "node:zlib";
import compression from "compression";
import mung from "express-mung";
import session from "express-session";
import { skippedOnReplay } from "idemd/express";
import morgan from "morgan";
import multer from "multer";
import onHeaders from "on-headers";
import { both, check, echo, runCases, shared } from "./apps.js";
import { gate, mustNotRun, until } from "./support.js";

const account = (_req, res) => res.status(201).json({ id: 1, secret: "s" });
/** A second application of this filter would show in the result. */
const redact = ({ secret: _, ...data }) => ({ data });
const redactText = (body) => JSON.stringify(redact(JSON.parse(body)));
const REDACTED = '{"data":{"id":1}}';
/** Returns middleware that replaces a method. `wrap` gets the old method, bound to the real response. */
const replace = (name, wrap) => (_req, res, next) => ((res[name] = wrap(res[name].bind(res), res)), next());
const endFilter = replace("end", (end, res) => (body) => (res.removeHeader("content-length"), end(redactText(body))));
const isStored = async (app, text) => (await shared.send("GET", app.record())).includes(text);

async function checkBoth(app, status, text, request) {
  return [check(await app.post(request), status, text), check(await app.post(request), status, text)];
}

both("a field that res.json or res.send drops is never sent, stored or replayed", async (start) => {
  const filters = [
    mung.json(redact),
    mung.jsonAsync(async (body) => redact(body)),
    replace("json", (json, res) => (body) => json(res.statusCode === 201 ? redact(body) : body)),
    replace("json", (json) => async (body) => json(redact(await tick(body)))),
    replace("send", (send) => (body) => send(redactText(body))),
    // The package `shimmer` installs a wrapper like this, as a property that is not enumerable.
    (_req, res, next) => (Object.defineProperty(res, "json", { configurable: true, value: (body) => res.type("json").send(JSON.stringify(redact(body))) }), next()),
    [replace("send", (send) => (body) => send(redactText(body))), replace("json", (json) => json), compression()],
  ];
  for (const filter of filters) {
    const app = await start(account, { before: [filter] });
    await checkBoth(app, 201, REDACTED);
    assert.deepEqual([await isStored(app, "secret"), app.outcomes], [false, ["executed", "replayed"]]);
  }
});

both("a helper on res works from another asynchronous context", async (start) => {
  const pool = gate();
  const pooled = pool.then((callback) => callback());
  const helper = (_req, res, next) => ((res.created = (body) => res.status(201).json(body)), next());
  const app = await start((_req, res) => pool.open(() => res.created([1])), { before: [helper] });
  await Promise.all([checkBoth(app, 201, "[1]"), pooled]);
});

both("a filter in res.end or res.write runs once on each response", async (start) => {
  await checkBoth(await start(account, { before: [endFilter] }), 201, REDACTED);
  const writeFilter = replace("write", (write) => (body) => write(redactText(body)));
  const stream = (_req, res) => (res.write('{"id":1,"secret":"s"}'), res.end());
  await checkBoth(await start(stream, { before: [writeFilter] }), 200, REDACTED);
  for (const [handler, filter, status] of [[account, endFilter, 201], [stream, writeFilter, 200]]) {
    const app = await start(handler, { before: [compression()], inside: skippedOnReplay(filter) });
    await checkBoth(app, status, REDACTED);
    assert.equal(await isStored(app, "secret"), false);
  }
});

both("a filter gets the handler's own calls of write and end, also beside compression", async (start) => {
  const hide = (chunk) => (typeof chunk === "string" ? chunk.replace("secret", "******") : chunk);
  const filter = (name) => replace(name, (old) => (chunk, ...rest) => old(hide(chunk), ...rest));
  const cases = [
    ["write", (res) => (res.write("é secret,"), res.write(Buffer.from("1,")), res.write("secret,"), res.end("2")), "é ******,1,******,2"],
    ["end", (res) => (res.write("1,"), res.end("secret")), "1,******"],
    ["end", (res) => res.end("secret"), "******"],
    ["write", (res) => (Array.from({ length: 3000 }, () => res.write("x")), res.write("secret"), res.end()), `${"x".repeat(3000)}******`],
  ];
  for (const [name, respond, text] of cases) {
    for (const before of [[filter(name)], [compression(), filter(name)]]) {
      const app = await start((_req, res) => respond(res), { before });
      for (const headers of await checkBoth(app, 200, Buffer.from(text).toString("latin1"))) assert.equal(headers["idemd-writes"], undefined);
    }
  }
});

both("a logger, on-headers, compression and a session see each response once", async (start) => {
  const lines = [];
  const hook = (_req, res, next) => (onHeaders(res, () => res.append("x-hook", "1").removeHeader("x-secret")), next());
  const before = [
    morgan((_, __, res) => `${res.statusCode} ${res.note}`, { stream: { write: (line) => lines.push(line) } }),
    compression({ threshold: 0 }),
    hook,
    session({ secret: "s", resave: false, saveUninitialized: false }),
  ];
  const handler = (req, res) => Object.assign(res, { note: "ran" }).set("x-secret", "s").json((req.session.runs = (req.session.runs ?? 0) + 1));
  const app = await start(handler, { before, replayHeaders: ["x-secret", "x-hook"] });
  const gzip = { headers: { "accept-encoding": "gzip" } };
  const [first, replay] = [await app.post(gzip), await app.post(gzip)];
  for (const { headers, text } of [first, replay]) {
    assert.deepEqual([String(gunzipSync(Buffer.from(text, "latin1"))), headers["x-hook"], headers["x-secret"]], ["1", "1", undefined]);
  }
  assert.equal(replay.headers["set-cookie"], undefined);
  check(await app.post({ key: "next", headers: { cookie: first.headers["set-cookie"][0] } }), 200, "2");
  await until(() => lines.length >= 3);
  assert.deepEqual(lines, ["200 ran\n", "200 undefined\n", "200 ran\n"]);
});

both("a replay is cut off if a filter reads a value that only the handler sets", async (start) => {
  const warnings = [];
  const onWarning = ({ message }) => warnings.push(message);
  process.on("warning", onWarning);
  const flags = [
    ["res.locals.hide", (res) => (res.locals.hide = true), (res) => res.locals.hide],
    ["res.locals.list", (res) => res.locals.list.push("secret"), (res) => res.locals.list.length],
    ["res.locals.set", (res) => res.locals.set.add("secret"), (res) => res.locals.set.size],
    ["req.rules", (res) => (res.req.rules.get("out").hide = true), (res) => res.req.rules.get("out").hide],
    ["res.hide", (res) => (res.hide = true), (res) => res.hide],
    ["req.hide", (res) => (res.req.hide = true), (res) => res.req.hide],
    ["header.x-a", (res) => res.set("x-a", "1"), (res) => res.get("X-A")],
    ["header.x-b", (res) => res.set("x-b", "1"), (res) => res.getHeaders()["x-b"]],
  ];
  const defaults = (req, res, next) => {
    req.rules = new Map([["out", { hide: false }]]);
    req.rules.set("cycle", req.rules);
    Object.assign(res.locals, { list: [], set: new Set() });
    next();
  };
  for (const [name, set, get] of flags) {
    const hide = (end, res) => (body) => (res.removeHeader("content-length"), end(get(res) ? redactText(body) : body));
    const handler = (req, res) => (set(res), account(req, res));
    for (const wrap of [hide, (end, res) => (body) => tick(body).then(hide(end, res))]) {
      const app = await start(handler, { before: [defaults, replace("end", wrap)] });
      check(await app.post(), 201, REDACTED);
      await assert.rejects(app.post(), { code: "ECONNRESET" });
    }
    await until(() => warnings.some((text) => text.includes(`read ${name},`) && text.includes("skippedOnReplay")));
    await checkBoth(await start(handler, { before: [defaults, compression()], inside: skippedOnReplay(replace("end", hide)) }), 201, REDACTED);
  }
  process.off("warning", onWarning);
});

both("a logger in writeHead may read a value that a replay lacks", async (start) => {
  const hook = replace("writeHead", (writeHead, res) => (status) => (res.locals.id, writeHead(status)));
  await checkBoth(await start((_req, res) => ((res.locals.id = 7), res.end("ok")), { before: [hook] }), 200, "ok");
});

both("a header with the reserved prefix is never replayed or taken from a handler", async (start) => {
  await assert.rejects(start(mustNotRun, { replayHeaders: ["Idemd-Cost"] }), /Idemd-Cost cannot be replayed/);
  const app = await start((_req, res) => res.set("idemd-writes", "s1").end("ok"));
  check(await app.post(), 200, "ok");
  assert.equal(await isStored(app, "idemd-"), false);
  const record = app.record();
  const fields = (await shared.send("IDEM", record, "INSPECT")).map(String);
  const fingerprint = fields[fields.indexOf("fingerprint") + 1];
  await shared.send("DEL", record);
  await shared.send("IDEM", record, "BEGIN", fingerprint, "other", "60000");
  await shared.send("IDEM", record, "COMPLETE", fingerprint, "other", Buffer.from("\x02\0\xc8\x01\x05\x0cidemd-future\0\x011\0\0\0\x02ok", "latin1"));
  assert.equal(check(await app.post(), 200, "ok")["idemd-future"], undefined);
});

both("compression, a session and loggers replay a handler that sets locals and unstored headers", async (start) => {
  const logger = replace("end", (end, res) => (body) => (JSON.stringify([res.locals, res.getHeaders(), res.locals.id, res.get("x-kept")]), end(body)));
  const before = [
    morgan((_, __, res) => res.locals.token, { stream: { write() {} } }),
    compression({ threshold: 0 }),
    session({ secret: "s", resave: false, saveUninitialized: true }),
    logger,
  ];
  const handler = (_req, res) => {
    Object.assign(res.locals, { id: 1, token: "private" });
    res.cookie("c", "private").set({ "x-note": "private", "x-kept": "1", "cache-control": "no-store", vary: "origin" }).json(1);
  };
  const app = await start(handler, { before, loggedOnly: ["res.locals.id"], replayHeaders: ["x-kept"] });
  const [first, replay] = await checkBoth(app, 200, undefined, { headers: { "accept-encoding": "gzip" } });
  assert.doesNotMatch(JSON.stringify(replay), /private/);
  assert.deepEqual([first["idemd-unstored"], replay["idemd-unstored"], await isStored(app, "private")], [undefined, undefined, false]);
});

both("the response of an earlier timeout is sent and not stored", async (start) => {
  const [running, resume] = [gate(), gate()];
  const timeout = (_req, res, next) => (running.then(() => res.status(504).json({ id: 0 })), next());
  const before = [replace("json", (json) => (body) => json(redact(body))), (req, res, next) => (req.get("slow") ? timeout(req, res, next) : next())];
  const app = await start((req, res) => (running.open(), resume.then(() => account(req, res))), { before });
  check(await app.post({ headers: { slow: "yes" } }), 504, '{"data":{"id":0}}');
  resume.open();
  await app.idempotent.idle();
  check(await app.post(), 201, REDACTED);
});

const upload = (text) => ({
  headers: { "content-type": "multipart/form-data; boundary=b" },
  body: `--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n${text}\r\n--b--\r\n`,
});

both("multer sees the real request, and writes only for the first one", async (start) => {
  const destination = mkdtempSync(join(tmpdir(), "uploads-"));
  const storage = multer.diskStorage({ destination, filename: (req, _file, done) => done(null, req.user.id) });
  const login = (req, _res, next) => ((req.user = { id: "ada" }), next());
  const resume = gate();
  const handler = (req, res) => resume.then(() => res.json(req.file.size));
  const app = await start(handler, { before: [login], inside: [multer({ storage }).single("file")], maxRequestBytes: 400_000 });
  const text = "x".repeat(300_000);
  const first = app.post(upload(text));
  await until(() => app.runs);
  assert.equal(readFileSync(join(destination, "ada"), "utf8"), text);
  rmSync(join(destination, "ada"));
  check(await app.post(upload(text)), 409, /in-progress/);
  resume.open();
  check(await first, 200, "300000");
  check(await app.post(upload(text)), 200, "300000");
  check(await app.post(upload("other")), 409, /reused/);
  assert.deepEqual(readdirSync(destination), []);
});

both("parsers give the same result as without the middleware", async (start, express) => {
  const inside = [express.json(), express.urlencoded({ extended: false })];
  const requests = [
    { body: "[1]" },
    { body: "" },
    { body: "", headers: { "transfer-encoding": "chunked" } },
    { body: gzipSync("[1]"), headers: { "content-encoding": "gzip" } },
    { body: `a=${"b".repeat(60_000)}`, headers: { "content-type": "application/x-www-form-urlencoded" } },
    { body: "unparsed", headers: { "content-type": "text/plain" } },
  ];
  // With the delay, a short body has arrived before the middleware reads it.
  for (const before of [[], [(_req, _res, next) => setImmediate(next)]]) {
    const closed = [];
    const watch = (req, _res, next) => (closed.push(new Promise((resolve) => req.on("close", resolve))), next());
    const app = await start(echo, { before: [watch, before], inside, keyRequired: false });
    for (const [key, request] of requests.entries()) {
      await checkBoth(app, 201, (await app.post({ ...request, key: null })).text, { ...request, key });
    }
    await Promise.all(closed);
  }
});

both("a parser gets the body after the client has disconnected", async (start, express) => {
  const client = new AbortController();
  const disconnect = (req, _res, next) => (once(req.socket, "close").finally(() => setImmediate(next)).catch(() => {}), client.abort());
  const app = await start(echo, { inside: [skippedOnReplay(disconnect), express.json()] });
  await assert.rejects(app.post({ body: "[1]", signal: client.signal }), { name: "AbortError" });
  await app.idempotent.idle();
  check(await app.post({ body: "[1]" }), 201, "[1]");
});

both("a parser's error reaches the error handler and releases the key", async (start, express) => {
  const thrower = () => assert.fail("thrown");
  const form = { "content-type": "application/x-www-form-urlencoded" };
  const failures = [
    [express.json(), { body: "{" }, /JSON/, "missing"],
    [express.json({ verify: thrower }), {}, /thrown/, "missing"],
    [express.json(), { headers: { "content-type": "application/json", "content-encoding": "gzip" } }, /header check/, "missing"],
    [express.urlencoded({ extended: true }), { headers: form, body: `a${"[b]".repeat(40)}=1` }, /depth/, "missing"],
    [multer().none(), upload("x"), /Unexpected/, "missing"],
    [multer().none(), { ...upload("x"), body: "--b\r\nx" }, /Unexpected end/, "missing"],
    [multer().none(), { ...upload("x"), body: "--b\r\n(\r\n\r\n\r\n--b--\r\n" }, /Malformed/, "missing"],
    // Other functions may have had an effect.
    [async () => thrower(), {}, /thrown/, "pending"],
    [(req, _res, next) => req.resume().on("end", () => next({ message: "thrown", status: 429, type: "rate_limit_error" })), {}, /thrown/, "pending"],
    [[express.json(), thrower], {}, /thrown/, "pending"],
  ];
  for (const [parser, request, text, state] of failures) {
    const app = await start(mustNotRun, { inside: skippedOnReplay(parser) });
    check(await app.post(request), 500, new RegExp(`^error handler: .*${text.source}`));
    assert.equal(await app.state(), state);
  }
});

both("an earlier reader of the body causes an error before BEGIN", async (start, express) => {
  const tap = (req, _res, next) => (req.on("data", () => {}), next());
  for (const reader of [multer().any(), express.raw({ type: "*/*" }), tap]) {
    const app = await start(mustNotRun, { before: [reader] });
    check(await app.post(upload("x")), 500, /earlier middleware has read the request body/);
    assert.deepEqual(app.proxy.actions, []);
  }
});

runCases("other middleware");
