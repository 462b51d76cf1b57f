// The NestJS interceptor among Nest's other parts. The conformance suite has the table of results.
import assert from "node:assert/strict";
import { once } from "node:events";
import { Readable } from "node:stream";
import { test } from "node:test";
import {
  Body, ClassSerializerInterceptor, Controller, Header, HttpCode, HttpException, Post, Redirect, Req, RequestTimeoutException, Res, StreamableFile,
  UploadedFile, UseFilters, UseInterceptors, VersioningType,
} from "@nestjs/common";
import { NestFactory, Reflector } from "@nestjs/core";
import { FileInterceptor } from "@nestjs/platform-express";
import { Exclude } from "class-transformer";
import compression from "compression";
import createError from "http-errors";
import { MemoryStore, NoEffect } from "idemd";
import { storageKey } from "idemd/express";
import { Idempotency, IdempotencyInterceptor } from "idemd/nestjs";
import { Observable, catchError, finalize, from, map, mergeMap, of, race, throwError } from "rxjs";
import { gate, mustNotRun, recordWarnings, serve, until } from "./support.js";

class Account {
  id = 1;
  password = "secret";
}
Exclude()(Account.prototype, "password");

const outer = (operator) => ({ intercept: (_context, next) => next.handle().pipe(operator) });
const wrapper = outer(map((data) => ({ data })));
const serializer = new ClassSerializerInterceptor(new Reflector());
/** Like most filters, it responds without a look at `headersSent`. */
const filter = {
  catch: (error, host) => host.switchToHttp().getResponse().status(error.status ?? 500).json({ filtered: error.message }),
};

/** Serves `handler` at POST /api/v1/pay. `globals` lists the global interceptors, and may place ours among them. */
async function start(t, handler, { params = [], decorators = [], interceptors = (ours) => [ours], globals = () => [], before = [], nest, ...options } = {}) {
  const store = new MemoryStore();
  const identity = { namespace: "shop", principal: () => "ada", scope: () => "acme" };
  const app = { store, runs: 0, interceptor: new IdempotencyInterceptor(store, { ...identity, ...options }) };
  class Payments {
    pay(...args) {
      app.runs++;
      return handler(...args);
    }
  }
  const descriptor = Object.getOwnPropertyDescriptor(Payments.prototype, "pay");
  params.forEach((decorate, index) => decorate(Payments.prototype, "pay", index));
  for (const decorate of [Post("pay"), UseInterceptors(...interceptors(app.interceptor)), ...decorators]) decorate(Payments.prototype, "pay", descriptor);
  Controller({ version: "1" })(Payments);

  const application = await NestFactory.create({ module: class {}, controllers: [Payments] }, { logger: false, rawBody: true, ...nest });
  application.setGlobalPrefix("api").enableVersioning({ type: VersioningType.URI });
  application.useGlobalInterceptors(...globals(app.interceptor)).useGlobalFilters(filter);
  for (const middleware of before) application.use(middleware);
  const post = await serve(t, (await application.init()).getHttpServer());
  app.post = (request) => post({ path: "/api/v1/pay", ...request });
  const inspect = () => store.send(["IDEM", storageKey({ namespace: "shop", principal: "ada", scope: "acme", key: "k" }), "INSPECT"]);
  app.state = async () => String((await inspect())?.[1] ?? "missing");
  return app;
}

const summary = ({ status, text }) => `${status} ${text}`;

async function assertReplays(app, expected, request) {
  const [first, replay] = [await app.post(request), await app.post(request)];
  assert.deepEqual([summary(first), summary(replay), replay.headers["idempotent-replayed"], app.runs], [expected, expected, "true", 1]);
  return replay.headers;
}

test("@Exclude and a wrapper apply once, in any order of the interceptors", async (t) => {
  const orders = [
    { globals: () => [wrapper, serializer] },
    { globals: () => [serializer, wrapper] },
    { globals: (ours) => [ours, wrapper, serializer], interceptors: () => [] },
    { globals: (ours) => [serializer, ours, wrapper], interceptors: () => [] },
  ];
  for (const order of orders) await assertReplays(await start(t, async () => new Account(), order), '201 {"data":{"id":1}}');
});

const RESPONSES = {
  "@HttpCode": [() => {}, { decorators: [HttpCode(204)] }, "204 "],
  "@Header": [() => "a,b", { decorators: [Header("Content-Type", "text/csv")] }, "201 a,b"],
  "@Redirect": [() => {}, { decorators: [Redirect("/next", 303)] }, "303 See Other. Redirecting to /next"],
  "@Res": [(res) => void res.status(503).json([1]), { params: [Res()] }, "503 [1]"],
  "@Res in a callback": [(res) => void setImmediate(() => res.json([1])), { params: [Res()] }, "201 [1]"],
  "@Res before an error": [(res) => (res.json([1]), assert.fail("late")), { params: [Res()], decorators: [UseFilters({ catch() {} })] }, "201 [1]"],
  "an Observable": [() => of(1, [2]), {}, "201 [2]"],
  "a StreamableFile": [() => new StreamableFile(Readable.from(["a", "b"])), {}, "201 ab"],
  "an HttpException": [() => Promise.reject(new HttpException("No.", 402)), {}, '402 {"filtered":"No."}'],
};

for (const [name, [handler, options, expected]] of Object.entries(RESPONSES)) {
  test(`the response of ${name} is replayed`, async (t) => void (await assertReplays(await start(t, handler, options), expected)));
}

test("compression applies to each response, and is not stored", async (t) => {
  const app = await start(t, () => [1], { before: [compression({ threshold: 0 })] });
  for (const _ of ["first", "replay"]) assert.equal((await app.post({ headers: { "accept-encoding": "gzip" } })).headers["content-encoding"], "gzip");
  assert.equal(summary(await app.post()), "201 [1]");
});

test("only an HttpException is a result, and only a listed error frees the key", async (t) => {
  const failsLater = outer(map(() => assert.fail(Object.assign(new Error("No."), { status: 423 }))));
  const failures = [
    [() => Promise.reject(createError(402, "No.")), {}, 402, "pending"],
    [() => Promise.reject(createError(423, "No.")), {}, 423, "pending"],
    [() => "paid", { globals: () => [failsLater] }, 423, "pending"],
    [() => Promise.reject(new NoEffect("refused", { cause: new HttpException("No.", 503) })), {}, 503, "missing"],
  ];
  for (const [handler, options, status, state] of failures) {
    const app = await start(t, handler, { storeStatus: (status) => status !== 423, ...options });
    assert.deepEqual([summary(await app.post()), await app.state()], [`${status} {"filtered":"No."}`, state]);
  }
});

class Declined extends Error {}
class HttpDeclined extends HttpException {}
const renderAs = (status) => ({ decorators: [UseFilters({ catch: (_error, host) => host.switchToHttp().getResponse().status(status).json({}) })] });
const toHttpException = outer(catchError(() => throwError(() => new HttpException("No.", 402))));

test("an error is stored only if it reaches the interceptor as an HttpException, and its response is a final 4xx", async (t) => {
  const errors = [
    [new HttpDeclined("No.", 402), renderAs(402), 402, "completed"],
    [new Declined(), renderAs(402), 402, "pending"],
    [new Declined(), { interceptors: (ours) => [ours, toHttpException] }, 402, "completed"],
    [new Declined(), { interceptors: (ours) => [toHttpException, ours] }, 402, "pending"],
    [new HttpException("No.", 502), renderAs(400), 400, "completed"],
    ...[200, 408, 429, 500].map((status) => [new HttpException("No.", 402), renderAs(status), status, "pending"]),
  ];
  for (const [error, options, status, state] of errors) {
    const app = await start(t, () => Promise.reject(error), options);
    assert.deepEqual([(await app.post()).status, await app.state()], [status, state]);
    assert.deepEqual([(await app.post()).status, app.runs], [state === "pending" ? 409 : status, 1]);
  }
});

test("after a takeover, a filter's 402 that is not stored becomes a 409", async (t) => {
  const app = await start(t, () => Promise.reject(new Declined()), { ...renderAs(402), repeatable: true });
  assert.equal((await app.post()).status, 402);
  app.store.advance(120_000);
  assert.match(summary(await app.post()), /^409 .*in-progress/);
  assert.deepEqual([app.runs, await app.state()], [2, "pending"]);
});

test("an error without a response reaches the filter", async (t) => {
  const missing = await start(t, (res) => void res.sendFile("/no/such/file"), { params: [Res()] });
  assert.match(summary(await missing.post()), /^404 {"filtered":"(ENOENT|Not Found)/);
  const refused = await start(t, mustNotRun, { principal: () => assert.fail("No.") });
  assert.equal(summary(await refused.post()), '500 {"filtered":"No."}');
});

test("outer interceptors end after a replay and a refusal, and cannot change them", async (t) => {
  let ends = 0;
  const app = await start(t, () => ({ id: 1 }), { globals: () => [outer(finalize(() => ends++)), outer(map(({ id }) => [id]))] });
  await assertReplays(app, "201 [1]");
  assert.match(summary(await app.post({ body: "[]" })), /^409 .*problem:reused/);
  assert.equal(ends, 3);
});

/** Fails like `timeout()`, when `expired` resolves. */
const timeoutAt = (expired) => outer((source) => race(source, from(expired).pipe(mergeMap(() => throwError(() => new RequestTimeoutException())))));

test("the response of an outer timeout is not stored", async (t) => {
  const [running, resume] = [gate(), gate()];
  const app = await start(t, () => (running.open(), resume), { globals: () => [serializer, timeoutAt(running)] });
  assert.equal((await app.post()).status, 408);
  resume.open(new Account());
  await app.interceptor.idle();
  assert.equal(await app.state(), "pending");
});

test("an outer timeout after the hold cannot respond again", async (t) => {
  const [expired, resume, filtered] = [gate(), gate(), gate()];
  const watch = { catch: (_error, host) => filtered.open(host.switchToHttp().getResponse().headersSent) };
  const app = await start(t, () => resume, { globals: () => [timeoutAt(expired)], decorators: [UseFilters(watch)], holdMs: 300 });
  await until(async () => /before the hold ended/.test((await app.post()).text));
  expired.open();
  assert.equal(await filtered, false);
  resume.open();
});

test("a late value is serialized and stored, and the warning has the route", async (t) => {
  const warnings = recordWarnings(t);
  const handler = ({ signal }) => once(signal, "abort").then(() => new Account());
  const app = await start(t, handler, { params: [Idempotency()], globals: () => [serializer], holdMs: 300 });
  await until(async () => /^500 .*before the hold ended/.test(summary(await app.post())));
  await app.interceptor.onApplicationShutdown();
  assert.equal(summary(await app.post()), '201 {"id":1}');
  assert.match(warnings(), /route \/api\/v1\/pay, key /);
});

test("a disconnect loses no result", async (t) => {
  const client = new AbortController();
  const handler = (req) => new Promise((resolve) => (req.socket.on("close", () => resolve(new Account())), client.abort()));
  const app = await start(t, handler, { params: [Req()], globals: () => [serializer] });
  await assert.rejects(app.post({ signal: client.signal }), { name: "AbortError" });
  await app.interceptor.idle();
  assert.deepEqual([summary(await app.post()), app.runs], ['201 {"id":1}', 1]);
});

test("an Observable runs to its end after a disconnect, and only once", async (t) => {
  const [client, ended] = [new AbortController(), gate()];
  const handler = (req) => new Observable((subscriber) => {
    req.socket.on("close", () => setImmediate(() => (ended.open(subscriber.closed), subscriber.next([1]), subscriber.complete())));
    client.abort();
  });
  const app = await start(t, handler, { params: [Req()] });
  await assert.rejects(app.post({ signal: client.signal }), { name: "AbortError" });
  assert.equal(await ended, false);
  await app.interceptor.idle();
  // NestJS 12 does not write the response.
  assert.match(summary(await app.post()), /^201 \[1\]$|^409 .*in-progress/);
});

test("the fingerprint has the raw body, and needs the option rawBody", async (t) => {
  const app = await start(t, (body) => body, { params: [Body()] });
  await assertReplays(app, "201 {}", { body: "{ }" });
  assert.equal((await app.post({ body: "{}" })).status, 409);
  const parsed = await start(t, (body) => body, { params: [Body()], nest: { rawBody: false } });
  assert.equal((await parsed.post({ body: "{}" })).status, 500);
});

test("an upload is compared if FileInterceptor comes later, and refused otherwise", async (t) => {
  const upload = (text) => ({
    headers: { "content-type": "multipart/form-data; boundary=b" },
    body: `--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n${text}\r\n--b--\r\n`,
  });
  const app = await start(t, (file) => [file.size], { params: [UploadedFile()], interceptors: (ours) => [ours, FileInterceptor("file")] });
  await assertReplays(app, "201 [1]", upload("a"));
  assert.equal((await app.post(upload("b"))).status, 409);
  const wrong = await start(t, mustNotRun, { interceptors: (ours) => [FileInterceptor("file"), ours] });
  assert.match(summary(await wrong.post(upload("a"))), /^500 .*FileInterceptor/);
});

test("another platform or missing options are an error", () => {
  assert.throws(() => new IdempotencyInterceptor(), /needs a store and options/);
  const interceptor = new IdempotencyInterceptor(new MemoryStore(), { namespace: "n", principal: mustNotRun, scope: mustNotRun });
  // Fastify wraps Node's response in its own reply.
  const http = { getRequest: () => ({ originalUrl: "/" }), getResponse: () => ({ raw: {} }) };
  assert.throws(() => interceptor.intercept({ getType: () => "http", switchToHttp: () => http }), /with Fastify, use idem-gateway/);
});

test("a failed request has its route's whole pattern as its name, and its note", async (t) => {
  const resolveAbandoned = ({ name, note }) => ({ action: "complete", respond: (res) => res.json([name, note]) });
  const app = await start(t, () => Promise.reject(new Error("timeout")), { note: (req) => req.body.order, resolveAbandoned });
  const request = { path: "/API/v1/pay?customer=ada", body: '{"order":17}' };
  await app.post(request);
  app.store.advance(120_000);
  assert.equal(summary(await app.post(request)), '201 ["shop POST /api/v1/pay","17"]');
});
