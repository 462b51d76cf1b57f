import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { brotliCompressSync, gunzipSync, gzipSync, zstdCompressSync } from "node:zlib";
import { buffer } from "node:stream/consumers";
import { keepBody } from "idemd/express";
import { both, check, echo, runCases, shared } from "./apps.js";
import { Server, VECTORS, gate, internal, mustNotRun, nextWarning, readTree, require, serve, until } from "./support.js";

const FILE = require.resolve("./package.json");

both("a replay has the stored headers and the outer headers only", async (start) => {
  const outer = (_req, res, next) => ((res.set("x-outer", "1").locals.id = 7), next());
  const headers = { "content-language": "en", location: "/7", "set-cookie": ["a=1", "b=2"], "idempotent-replayed": "true" };
  const app = await start((req, res) => res.set(headers).json([req.body, res.locals.id]), { before: [outer] });
  const first = check(await app.post({ body: "[1]" }), 200, "[[1],7]");
  const replay = check(await app.post({ body: "[1]", key: '"k"' }), 200, "[[1],7]");
  for (const name of ["content-type", "content-language", "content-length", "etag", "x-outer"]) {
    assert.equal(replay[name], first[name] ?? assert.fail(name));
  }
  assert.deepEqual([first.location, first["set-cookie"], first["idempotent-replayed"]], ["/7", ["a=1", "b=2"], undefined]);
  assert.deepEqual([replay.location, replay["set-cookie"], replay["idempotent-replayed"]], ["/7", undefined, "true"]);
  assert.deepEqual([app.runs, app.outcomes], [1, ["executed", "replayed"]]);
});

both("maxRetentionMs raises the bound, and an unreadable response gives 503", async (start) => {
  const server = await new Server().startWithStorage();
  const ms = 30 * 86_400_000;
  await assert.rejects(start(echo, { retentionMs: ms }), /maxRetentionMs.*idem-max-ttl-ms/);
  const app = await start(echo, { server, maxRetentionMs: ms, retentionMs: ms });
  check(await app.post(), 201);
  assert.ok((await server.send("PTTL", app.record())) > ms - 86_400_000);
  const restore = await server.hideResult();
  check(await app.post(), 503);
  restore();
  check(await app.post(), 201);
  assert.deepEqual([app.runs, app.outcomes], [1, ["executed", "unavailable", "replayed"]]);
});

both("keyFile encrypts responses, and a missing key never runs the handler again", async (start) => {
  const withKeys = (handler, changes, options) => {
    const keyFile = `${randomUUID()}.json`;
    writeFileSync(keyFile, JSON.stringify({ ...VECTORS.encryption.key_file, ...changes }));
    return start(handler, { keyFile, ...options });
  };
  const [app, request] = [await withKeys(echo), { body: '["secret"]' }];
  for (const _ of ["first", "replay"]) check(await app.post(request), 201, request.body);
  assert.doesNotMatch(String(await shared.send("GET", app.record())), /secret/);
  const deriving = await withKeys((req, res) => res.send(req.idempotency.derive("bank")), {}, { keyPrefix: "shop:" });
  const { text } = await deriving.post();
  const [, , , fingerprint, , owner] = await shared.send("IDEM", deriving.record(), "INSPECT");
  assert.equal(text, internal("digest.js").derive("bank", deriving.record(), fingerprint));
  assert.match(String(owner), new RegExp(`^idemd1:${VECTORS.encryption.owner_mark}http-[0-9a-f]{32}@`));
  const { namespace } = app;
  check(await (await start(mustNotRun, { namespace })).post(request), 409, /reused/);
  for (const [keys, status] of [[{ "2026-12": null }, 500], [{}, 503]]) {
    const other = await withKeys(mustNotRun, { current: "new", keys: { new: "ab".repeat(32), ...keys } }, { namespace });
    check(await other.post(request), status, /did not run/);
  }
  assert.equal(app.runs, 1);
});

both("a mounted route replays a record of the Rust layer, and rejects a newer envelope", async (start) => {
  const golden = (name) => readTree(`clients/rust-http/testdata/${name}`).trim();
  const principal = () => ({ authenticationType: "Bearer", issuer: "https://issuer.example", subject: "ada" });
  const server = await new Server().start();
  const app = await start(mustNotRun, { namespace: "shop", principal, mount: "/payments", server });
  const send = (action, last) => server.send("IDEM", golden("storage-key-full.txt"), action, golden("fingerprint-full.hex"), "o", last);
  for (const [hex, status, text] of [[golden("envelope-full.hex"), 201, '{"a":1}'], ["02", 500, /another version/]]) {
    await Promise.all([server.send("FLUSHALL"), send("BEGIN", "600000"), send("COMPLETE", Buffer.from(hex, "hex"))]);
    for (const host of ["", "http://shop.example"]) {
      check(await app.post({ key: "8e03978e", path: `${host}/payments?dry=1`, body: '{"amount":5}' }), status, text);
    }
  }
});

both("another request conflicts, and another caller has its own keys", async (start) => {
  for (const [profile, status] of [["standard", 409], ["ietf", 422]]) {
    const app = await start(echo, { profile });
    check(await app.post(), 201);
    check(await app.post({ headers: { "transfer-encoding": "chunked" } }), 201);
    const overrides = ["x-http-method-override", "x-http-method", "x-method-override"].map((name) => ({ headers: { [name]: "PUT" } }));
    for (const change of [...overrides, { body: "{ }" }, { method: "PUT" }, { path: "/x" }, { path: "/?" }, { headers: { "content-type": null } }]) {
      assert.equal(check(await app.post(change), status, /"urn:idem:http:problem:reused"/)["retry-after"], undefined);
    }
    for (const headers of [{ user: "bob" }, { tenant: "other" }]) check(await app.post({ headers }), 201);
    assert.equal(app.runs, 3);
  }
});

both("requests are checked before BEGIN, in the order method, login, key, body", async (start) => {
  const app = await start(echo, { maxRequestBytes: 4, challenge: "Bearer" });
  const bad = { key: null, body: "[123]", headers: { user: null, "content-length": 5 } };
  assert.equal(check(await app.post({ ...bad, method: "GET" }), 405).allow, "POST, PUT, PATCH, DELETE");
  const document = '{"type":"about:blank","title":"Unauthorized","status":401,"detail":"The request has no authenticated subject.",' +
    '"error":{"type":"invalid_request_error","message":"The request has no authenticated subject."}}';
  assert.equal(check(await app.post(bad), 401, document)["www-authenticate"], "Bearer");
  check(await app.post({ headers: { tenant: "" } }), 500, /scope.*"api_error"/);
  check(await app.post({ headers: { user: "u".repeat(8193) } }), 500, /principal/);
  for (const key of [null, "", '""', ["a", "a"], "a b", "é", '"a', '"a"b"', '"\\a"', "k".repeat(256)]) {
    check(await app.post({ key, body: bad.body }), 400, /missing-or-invalid.*"idempotency_error"/);
  }
  check(await app.post({ path: `/?${"q".repeat(8193)}` }), 400, /query/);
  check(await app.post({ headers: { "content-type": ["a/b", "a/c"] } }), 400, /more than one/);
  check(await app.post({ body: bad.body, headers: { "transfer-encoding": "chunked" } }), 413);
  check(await app.post({ body: Buffer.alloc(2_000_000) }), 413);
  check(await app.post({ headers: { "content-length": 1000 } }), 413);
  assert.deepEqual(app.proxy.actions, []);
  check(await app.post({ key: "k".repeat(255), body: "[12]" }), 201, "[12]");
});

both("a parsed or consumed body is refused, because outer code may have changed req.body", async (start, express) => {
  const consume = (req, _res, next) => buffer(req).then(() => next());
  for (const before of [[express.json()], [express.urlencoded({ extended: true }), consume]]) {
    const app = await start(mustNotRun, { before, inside: [] });
    for (const headers of [{}, { "transfer-encoding": "chunked" }]) check(await app.post({ body: "[5]", headers }), 500, /error handler: .*keepBody/);
    assert.deepEqual(app.proxy.actions, []);
  }
});

both("an integer id counts as its digits", async (start) => {
  const ids = [0, 0, "0", "0", 0n, 0n];
  const app = await start(echo, { principal: () => ids.shift(), scope: () => ids.shift() });
  while (ids.length > 0) check(await app.post({ body: "[1]" }), 201);
  assert.equal(app.runs, 1);
});

both("a constant scope and a plain id name the same record as their long forms", async (start) => {
  const app = await start(echo, { scope: "acme" });
  check(await app.post(), 201);
  const principal = () => ({ authenticationType: "", issuer: "", subject: "ada" });
  check(await (await start(mustNotRun, { namespace: app.namespace, principal })).post(), 201);
});

both("keepBody gives the fingerprint the raw body", async (start, express) => {
  const app = await start(echo, { before: [express.json({ verify: keepBody })], inside: [], maxRequestBytes: 4 });
  check(await app.post({ body: "[1]" }), 201, "[1]");
  check(await app.post({ body: "[ 1]" }), 409);
  check(await app.post({ body: "[123]" }), 413);
});

both("a wrong configuration fails loudly", async (start, express, t) => {
  for (const name of ["namespace", "principal", "scope"]) await assert.rejects(start(echo, { [name]: undefined }), new RegExp(name));
  for (const scope of ["", "s".repeat(8193), "\ud800", 1, Buffer.from("s")]) await assert.rejects(start(echo, { scope }), /scope/);
  for (const keyPrefix of ["", "a b", "{", "}", "é", "p".repeat(129), 1]) await assert.rejects(start(echo, { keyPrefix }), /keyPrefix/);
  for (const noEffectFor of [Error, [() => true], ["ECONNREFUSED"]]) await assert.rejects(start(echo, { noEffectFor }), /noEffectFor/);
  await assert.rejects(start(echo, { replayHeader: "Content-Length" }), /reserved/);
  await assert.rejects(start(echo, { repeatable: true, keepUnresolved: false }), /repeatable excludes keepUnresolved/);
  await assert.rejects(start(echo, { repeatForMs: 1 }), /repeatForMs needs repeatable/);
  await start(echo, { repeatable: true, createdAt: () => Date.now() });
  check(await (await start(mustNotRun, { scope: () => ({}) })).post(), 500, /well-formed strings/);
  const app = await start((...args) => app.idempotent(mustNotRun)(...args));
  check(await app.post(), 500, /two idempotency layers/);
  check(await (await serve(t, express().set("env", "test").post("/", app.idempotent, echo)))(), 500, /wrap the handlers/);
});

const RESPONSES = {
  write: [(res) => (res.writeHead(202, { "Transfer-Encoding": "chunked" }).write("ff", "hex", () => res.end("b"))), 202, "\xffb"],
  pipe: [(res) => Readable.from(["a", "b"]).pipe(res), 200, "ab"],
  pipeline: [(res) => pipeline(Readable.from(["a".repeat(65_535), "b"]), res), 200, /^a{65535}b$/],
  sendFile: [(res) => res.sendFile(FILE, { dotfiles: "allow" }), 200, readFileSync(FILE, "latin1")],
  redirect: [(res) => res.redirect(303, "/next"), 303, /next/],
  compressed: [(res) => res.set("content-encoding", "gzip, br").send(brotliCompressSync(gzipSync("plain"))), 200, "plain"],
  zstd: [(res) => res.set("content-encoding", "zstd").send(zstdCompressSync("plain")), 200, "plain"],
  empty: [(res) => res.status(204).end("dropped"), 204, ""],
  error: [(res) => res.sendStatus(503), 503, "Service Unavailable"],
};

both("each way to respond is stored, also after a disconnect", async (start) => {
  for (const [respond, status, text] of Object.values(RESPONSES)) {
    const client = new AbortController();
    const returned = gate();
    const app = await start(async (req, res) => {
      if (!client.signal.aborted) await new Promise((resolve) => (req.socket.on("close", resolve), client.abort()));
      returned.open(await respond(res));
    });
    await assert.rejects(app.post({ signal: client.signal }), { name: "AbortError" });
    await Promise.all([returned, app.idempotent.idle()]);
    for (const key of ["k", "connected"]) check(await app.post({ key }), status, text);
    assert.deepEqual(app.outcomes, ["executed", "replayed", "executed"]);
  }
});

const FAILURES = [
  [() => assert.fail("sync"), /error handler: sync/],
  [async (res) => (res.write("half"), assert.fail("async")), /^error handler: async$/],
  [() => Promise.reject(), /without a response/],
  [(_res, next) => next(new Error("passed")), /error handler: passed/],
  [(_res, next) => next(), /without a response/],
  [(res) => res.sendFile("/no/such/file"), /error handler: ENOENT/],
  [(res) => pipeline(new Readable({ read() { this.destroy(new Error("disk")); } }), res), /ended in an error|disk/],
  [(res) => pipeline(new Readable({ read() { this.push("x".repeat(1000)); } }), res), /over the limit/],
  [(res) => res.end("x".repeat(65_537)), /over the limit/],
  [(res) => res.writeHead(200, { "Content-Type": "text/event-stream" }), /event-stream/],
  [(res) => res.status(101).end(), /switched protocols/],
  [(res) => (res.addTrailers({ a: "b" }), res.end()), /trailers/],
  [(res) => res.set("content-encoding", "gzip").end("plain"), /Content-Encoding/],
  [(res) => res.set("content-encoding", "zstd").end(zstdCompressSync("x".repeat(65_537))), /over the limit/],
  [(res) => res.set("content-encoding", "gzip").end(gzipSync("x".repeat(65_537))), /over the limit/],
  [(res) => res.status(206).end(), /Partial Content/],
  [(res) => res.set("etag", "e".repeat(8193)).end(), /exceed 8192/],
];

both("a failed handler or an unstorable response leaves the record pending", async (start) => {
  const app = await start((req, res, next) => FAILURES[req.get("idempotency-key")][0](res, next));
  for (const [key, [, text]] of FAILURES.entries()) {
    check(await app.post({ key }), 500, text);
    assert.equal(check(await app.post({ key }), 409, /in-progress/)["retry-after"], "1");
  }
});

both("a slow handler keeps its permit, and idle waits until its late response is stored", async (start) => {
  const resume = gate();
  const handler = (req, res) => resume.then(() => res.json(req.idempotency.signal.aborted));
  const app = await start(handler, { holdMs: 1000, maxInFlight: 1 });
  await until(async () => /before the hold ended/.test((await app.post()).text));
  check(await app.post({ key: "second" }), 503, /Too many/);
  const idle = app.idempotent.idle();
  // The handler ends more than one hold late.
  const endMs = Date.now() + 1000;
  await until(() => Date.now() > endMs);
  resume.open();
  await idle;
  assert.equal(await app.state(), "completed");
  check(await app.post(), 200, "true");
});

both("a handler that fails after its hold stays pending, and causes a warning", async (start) => {
  for (const [end, what] of [[() => assert.fail("declined"), "failed"], [(res) => res.sendStatus(500), "responded with 500"]]) {
    const resume = gate();
    const app = await start((_req, res) => resume.then(() => end(res)), { holdMs: 300 });
    await until(async () => /before the hold ended/.test((await app.post()).text));
    resume.open();
    await nextWarning(new RegExp(`${app.record().slice(-20)}: The handler ${what}, so the record stays pending.$`));
    assert.equal(await app.state(), "pending");
  }
});

both("a cancellation that is rendered as a refusal stays pending", async (start) => {
  const handler = ({ idempotency: { signal } }) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  const renderAs400 = (_error, _req, res, _next) => res.sendStatus(400);
  const app = await start(echo, { holdMs: 300, inside: [handler, renderAs400] });
  await until(async () => /before the hold ended/.test((await app.post()).text));
  await app.idempotent.idle();
  assert.equal(await app.state(), "pending");
});

both("a refusal that is too large keeps its status and the outer headers only", async (start) => {
  const outer = (_req, res, next) => (res.set("x-outer", "1"), next());
  const refusals = [
    (res) => Readable.from(["x".repeat(60_000), "x".repeat(60_000)]).pipe(res),
    (res) => res.set("etag", "e".repeat(8193)).end(),
    (res) => res.set("content-encoding", "gzip").end(gzipSync("x".repeat(65_537))),
  ];
  const app = await start((req, res) => refusals[req.get("idempotency-key")](res.status(422).set("x-inner", "1")), { before: [outer] });
  for (const key of refusals.keys()) {
    for (const replayed of [undefined, "true"]) {
      const headers = check(await app.post({ key }), 422, /about:blank.*only its status is stored/);
      assert.deepEqual([headers["x-outer"], headers["x-inner"], headers["idempotent-replayed"]], ["1", undefined, replayed]);
    }
  }
});

both("a large response that is not stored is sent whole", async (start) => {
  const app = await start((_req, res) => res.status(503).end("x".repeat(70_000)), { repeatable: true });
  check(await app.post(), 503, /^x{70000}$/);
  assert.equal(await app.state(), "pending");
});

both("a deleted record withholds the response, and also an error", async (start) => {
  const declined = Object.assign(new Error("declined"), { status: 402, expose: true });
  const handler = (req, res, next) => shared.send("DEL", req.idempotency.storageKey).then(() => (req.get("fail") ? next(declined) : res.json(1)));
  const app = await start(handler);
  for (const headers of [{}, { fail: "yes" }]) check(await app.post({ headers }), 500, /was not stored/);
});

both("a handler that exceeds its hold leaves an abandoned request", async (start) => {
  const app = await start(() => {}, { holdMs: 300 });
  await until(async () => /before the hold ended/.test((await app.post()).text));
  await until(async () => /problem:abandoned.*409/.test((await app.post()).text));
});

both("a failed request is kept, unless keepUnresolved is false", async (start) => {
  for (const keepUnresolved of [undefined, false]) {
    const app = await start(() => Promise.reject(new Error("declined")), { keepUnresolved });
    check(await app.post(), 500, /declined/);
    assert.equal((await shared.send("PTTL", app.record())) > 86_400_000, keepUnresolved !== false);
  }
});

both("with createdAt, a request that the server may have forgotten needs the resolver", async (start) => {
  const createdAt = async (_req, key) => ({ new: new Date(), old: 1e12, seconds: Date.now() / 1000, future: Date.now() + 3_600_000, text: "0" })[key];
  await assert.rejects(start(echo, { createdAt, keepUnresolved: false }), /createdAt needs keepUnresolved/);
  const app = await start(echo, { createdAt });
  for (const key of ["future", "seconds", "text", "none"]) check(await app.post({ key }), 400, /problem:missing-or-invalid/);
  assert.deepEqual(app.proxy.actions, []);
  await shared.send("HORIZON", "CLEAR");
  check(await app.post({ key: '"new"' }), 201);
  check(await app.post({ key: "old" }), 409, /problem:abandoned.*may be lost/);

  const resolveAbandoned = ({ forgotten }) => ({ action: forgotten ? "runAgain" : "unknown" });
  const resolving = await start(echo, { namespace: app.namespace, createdAt, resolveAbandoned });
  check(await resolving.post({ key: "old" }), 201);
  assert.deepEqual([app.runs, resolving.runs], [1, 1]);
});

both("compression works on both sides", async (start, express) => {
  const compress = require("compression")({ threshold: 0 });
  const gzip = { headers: { "accept-encoding": "gzip" } };
  const outside = await start(echo, { before: [compress] });
  for (const _ of ["first", "replay"]) assert.equal(String(gunzipSync(Buffer.from((await outside.post(gzip)).text, "latin1"))), "{}");
  check(await outside.post(), 201, "{}");
  const inside = await start(echo, { inside: [compress, express.json()] });
  for (const request of [gzip, {}]) check(await inside.post(request), 201, "{}");
});

both("the request after a lost BEGIN runs", async (start) => {
  const app = await start(echo, { retryForMs: 0 });
  app.proxy.faults = { BEGIN: "reply", COMPLETE: "request" };
  check(await app.post(), 503, /did not run/);
  check(await app.post(), 201);
  assert.deepEqual([app.runs, await app.state()], [1, "completed"]);
});

both("replayHeaders stores and replays the shared vectors", async (start) => {
  for (const name of VECTORS.replay_headers.refused) {
    await assert.rejects(start(echo, { replayHeaders: [name] }), ({ message }) => message.includes(name));
  }
  // The vectors have the status 201, which would also store an unlisted Location.
  for (const { names, response, envelope, replayed } of VECTORS.replay_headers.cases) {
    const handler = (_req, res) => (response.forEach(([name, value]) => res.appendHeader(name, value)), res.status(303).end("ok"));
    const app = await start(handler, { replayHeaders: names });
    check(await app.post(), 303, "ok");
    assert.ok((await shared.send("GET", app.record())).toString("hex").endsWith(envelope.replace(/^0100c9/, "01012f")));
    const reader = await start(mustNotRun, { namespace: app.namespace });
    const headers = check(await reader.post(), 303, "ok");
    for (const name of response.map(([name]) => name.toLowerCase())) {
      assert.equal(headers[name] ?? "", replayed.filter(([stored]) => stored === name).map(([, value]) => value).join(", "));
    }
  }
});

both("a success stores its Location once, whether or not replayHeaders lists it", async (start) => {
  for (const replayHeaders of [[], ["Location"]]) {
    const app = await start((_req, res) => res.status(201).location("/receipt").end(), { replayHeaders });
    for (const _ of ["first", "replay"]) assert.equal(check(await app.post(), 201).location, "/receipt");
    assert.equal(String(await shared.send("GET", app.record())).match(/\/receipt/g).length, 1);
  }
});

both("method overrides give the fingerprint of the Rust layer", async (start) => {
  const principal = { authenticationType: "Bearer", issuer: "https://issuer.example", subject: "ada" };
  const handler = async (req, res) => res.send((await shared.send("IDEM", req.idempotency.storageKey, "INSPECT"))[3]);
  const app = await start(handler, { namespace: "shop", principal: () => principal });
  const headers = { "x-method-override": "", "X-HTTP-Method": "put", "x-http-method-override": ["DELETE", "PATCH"], "x-other": "PUT" };
  const response = await app.post({ key: randomUUID(), path: "/payments?dry=1", body: '{"amount":5}', headers });
  check(response, 200, readTree("clients/rust-http/testdata/fingerprint-overrides.hex").trim());
});

both("storeStatus lets a client follow a 307, and replayHeaders keeps a redirect's Location", async (start) => {
  const handler = (req, res) => (req.path === "/old" ? res.redirect(307, "/new") : res.redirect(303, "/receipt"));
  const app = await start(handler, { storeStatus: (status) => status !== 307 && status !== 308, replayHeaders: ["Location"] });
  const path = check(await app.post({ path: "/old" }), 307).location;
  for (const _ of ["first", "replay"]) assert.equal(check(await app.post({ path }), 303).location, "/receipt");
});

both("keyHeader renames the header, also in problem documents", async (start) => {
  for (const keyHeader of VECTORS.key_header.refused) await assert.rejects(start(echo, { keyHeader }), /keyHeader/);
  const app = await start(echo, { keyHeader: "X-Key" });
  check(await app.post(), 400, /"X-Key is missing.*Send one X-Key header/);
  check(await app.post({ headers: { "x-key": "a" } }), 201);
  check(await app.post({ headers: { "x-key": "a" }, body: "[]" }), 409, /"X-Key was used/);
});

both("without keyRequired, a request without the header is untouched", async (start) => {
  const isStable = ({ derive }) => derive("a") === derive("a") && derive("a") !== derive("b");
  const handler = (req, res, next) => (req.method === "GET" ? next() : res.type("text/event-stream").json([req.body, isStable(req.idempotency)]));
  const app = await start(handler, { keyRequired: false, maxRequestBytes: 2 });
  check(await app.post({ key: null, body: "[123]", headers: { user: null } }), 200, "[[123],true]");
  check(await app.post({ key: null, method: "GET", body: "" }), 404);
  check(await app.post({ key: null, body: "{" }), 500, /error handler: .*JSON/);
  assert.deepEqual(app.outcomes, []);
  for (const key of ["", ["a", "a"]]) check(await app.post({ key }), 400);
  assert.deepEqual(app.proxy.actions, []);
});

both("fifty duplicates with waitMs get the first response", async (start) => {
  const handler = (_req, res) => until(() => app.proxy.actions.length > 100).then(() => res.send("first"));
  const app = await start(handler, { waitMs: 60_000 });
  for (const response of await Promise.all(Array.from({ length: 50 }, () => app.post()))) check(response, 200, "first");
  assert.equal(app.runs, 1);
});

both("by default, a lost BEGIN fails no request", async (start) => {
  const app = await start(echo);
  app.proxy.faults.BEGIN = "reply";
  check(await app.post(), 201);
});

both("the router decides which requests are covered", async (start, express, t) => {
  const { idempotent } = await start(echo);
  let runs = 0;
  const count = (_req, res) => res.json(++runs);
  const post = await serve(t, express().post("/pay/:id", idempotent(count)).post("/open", count));
  for (const [index, path] of ["/pay/1", "/pay/1/", "/PAY/a%2Fb"].entries()) {
    for (const _ of ["first", "replay"]) check(await post({ path, key: index }), 200, String(index + 1));
  }
  for (const text of ["4", "5"]) check(await post({ path: "/open" }), 200, text);
});

runCases("the middleware");
