// The application's other middleware: filters before ours, and parsers inside it.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, readdirSync } from "node:fs";
import { IncomingMessage, createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Writable } from "node:stream";
import { setImmediate as tick } from "node:timers/promises";
import { gunzipSync, gzipSync } from "node:zlib";
import compression from "compression";
import mung from "express-mung";
import session from "express-session";
import expressWinston from "express-winston";
import morgan from "morgan";
import multer from "multer";
import onHeaders from "on-headers";
import winston from "winston";
import { both, check, echo, runCases, shared } from "./apps.js";
import { gate, mustNotRun, serve, until } from "./support.js";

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

both("a property under a symbol, where a runtime can keep its connection, stays on its own response", async (start) => {
  const handle = Symbol("handle");
  let real;
  const attach = (_req, res, next) => {
    real = Object.assign(res, { [handle]: "connection", label: "outer" });
    next();
  };
  const handler = (_req, res) => {
    const seen = [res[handle] ?? "none", res.label];
    Object.assign(res, { [handle]: "buffer", label: "inner" }).json(seen);
  };
  check(await (await start(handler, { before: [attach] })).post(), 200, '["none","outer"]');
  assert.deepEqual([real[handle], real.label], ["connection", "inner"]);
});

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

both("a filter in res.end runs once on each response, and a filter inside runs before the store", async (start) => {
  await checkBoth(await start(account, { before: [endFilter] }), 201, REDACTED);
  const writeFilter = replace("write", (write) => (body) => write(redactText(body)));
  const stream = (_req, res) => (res.write('{"id":1,"secret":"s"}'), res.end());
  for (const [handler, filter, status] of [[account, endFilter, 201], [stream, writeFilter, 200]]) {
    const app = await start(handler, { before: [compression()], inside: filter });
    await checkBoth(app, status, REDACTED);
    assert.equal(await isStored(app, "secret"), false);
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

both("a session and a logger that reads the handler's locals see a replay", async (start) => {
  const lines = [];
  const stream = new Writable({ write: (line, _encoding, done) => (lines.push(JSON.parse(line).meta.order), done()) });
  const logger = expressWinston.logger({
    transports: [new winston.transports.Stream({ stream })],
    dynamicMeta: (req, res) => ({ order: { inLocals: res.locals.order, inRequest: req.order, inHeader: res.get("x-order") } }),
  });
  const login = session({ secret: "s", resave: false, saveUninitialized: true });
  const handler = (req, res) => res.set("x-order", (req.order = res.locals.order = req.session.order = 7)).json("paid");
  for (const before of [[login, logger], [logger, login]]) await checkBoth(await start(handler, { before }), 200, '"paid"');
  await until(() => lines.length === 4);
  const [ofFirst, ofReplay] = [{ inLocals: 7, inRequest: 7, inHeader: "7" }, {}];
  assert.deepEqual(lines, [ofFirst, ofReplay, ofFirst, ofReplay]);
});

both("middleware, a router, an application and an error handler inside run once", async (start, express, t) => {
  const { idempotent } = await start(echo);
  let runs = 0;
  const count = (_req, _res, next) => (runs++, next());
  const router = express.Router().post("/router/:id", (req, res) => res.json(req.params.id));
  const application = express().post("/application", (req, res) => res.json(req.originalUrl));
  const decline = () => Promise.reject(new RangeError("declined"));
  const render = (error, _req, res, _next) => res.status(402).json(error instanceof RangeError);
  const post = await serve(t, express().use("/v1", idempotent(count, [router, application], decline, mustNotRun, render)));
  for (const [path, status, text] of [["/v1/router/7", 200, '"7"'], ["/v1/application", 200, '"/v1/application"'], ["/v1/other", 402, "true"]]) {
    await checkBoth({ post }, status, text, { path, key: path });
  }
  assert.equal(runs, 3);
});

both("a header with the reserved prefix is never replayed or taken from a handler", async (start) => {
  await assert.rejects(start(mustNotRun, { replayHeaders: ["Idemd-Cost"] }), /Idemd-Cost cannot be replayed/);
  const app = await start((_req, res) => res.set("idemd-error", "1").end("ok"));
  check(await app.post(), 200, "ok");
  assert.equal(await isStored(app, "idemd-"), false);
  const record = app.record();
  const fields = (await shared.send("IDEM", record, "INSPECT")).map(String);
  const fingerprint = fields[fields.indexOf("fingerprint") + 1];
  await shared.send("DEL", record);
  await shared.send("IDEM", record, "BEGIN", fingerprint, "other", "60000");
  await shared.send("IDEM", record, "COMPLETE", fingerprint, "other", Buffer.from("\x01\0\xc8\x01\x05\x0cidemd-future\0\x011\0\0\0\x02ok", "latin1"));
  assert.equal(check(await app.post(), 200, "ok")["idemd-future"], undefined);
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

both("a body that arrives in parts, or only at the first read, is hashed whole", async (start, express, t) => {
  const { idempotent } = await start(echo);
  const covered = idempotent(express.text(), (req, res) => res.json([req.body, req.idempotency.body.length]));
  // Serverless adapters create a request like this one, which is `complete` before it has its body.
  const serverless = (outer, res) => {
    const parts = ["a", "b", "c"];
    const read = () => setImmediate(() => req.push(parts.shift() ?? null));
    const req = Object.assign(new IncomingMessage({ readable: true }), { method: "POST", url: "/", complete: true, _read: read });
    req.headers = { ...outer.headers, "content-type": "text/plain", "content-length": "3" };
    // Express assigns `res.req`, but the server needs its own request there when the response finishes.
    res.prependListener("finish", () => (res.req = outer));
    express().use(covered)(req, res);
  };
  await checkBoth({ post: await serve(t, createServer(serverless)) }, 200, '["abc",3]');
});

both("a parser gets the body after the client has disconnected", async (start, express) => {
  const client = new AbortController();
  const disconnect = (req, _res, next) => (once(req.socket, "close").finally(() => setImmediate(next)).catch(() => {}), client.abort());
  const app = await start(echo, { inside: [disconnect, express.json()] });
  await assert.rejects(app.post({ body: "[1]", signal: client.signal }), { name: "AbortError" });
  await app.idempotent.idle();
  check(await app.post({ body: "[1]" }), 201, "[1]");
});

both("an earlier reader of the body causes an error before BEGIN", async (start) => {
  const tap = (req, _res, next) => (req.on("data", () => {}), next());
  for (const reader of [multer().any(), tap]) {
    const app = await start(mustNotRun, { before: [reader] });
    check(await app.post(upload("x")), 500, /earlier middleware has read the request body/);
    assert.deepEqual(app.proxy.actions, []);
  }
});

runCases("other middleware");
