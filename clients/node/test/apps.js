// Express applications for the tests of the middleware.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { idempotency, storageKey } from "idemd/express";
import { Server, require, serve, startProxy } from "./support.js";

export const shared = await new Server().start();
export const echo = (req, res) => res.status(201).json(req.body);
const renderError = (error, _req, res, _next) => res.status(500).send(`error handler: ${error.message}`);
const cases = [];
/** Defines a test for Express 4 and for Express 5. */
export const both = (name, body) => cases.push({ name, body });
let apps = 0;

async function startApp(t, express, handler, { before = [], inside = [express.json()], mount = "/", server = shared, onError = renderError, ...options } = {}) {
  const namespace = `app ${apps++}`;
  const app = { namespace, runs: 0, outcomes: [], proxy: await startProxy(server) };
  app.idempotent = idempotency(app.proxy.url, {
    namespace,
    principal: (req) => req.get("user"),
    scope: (req) => req.get("tenant") ?? "acme",
    onOutcome: (outcome) => app.outcomes.push(outcome),
    ...options,
  });
  const route = app.idempotent(inside, (...args) => (app.runs++, handler(...args)));
  app.post = await serve(t, express().use(mount, ...before, route, onError));
  app.record = (key = "k") => storageKey({ namespace, principal: "ada", scope: "acme", key, keyPrefix: options.keyPrefix });
  app.state = (key) => server.state(app.record(key));
  return app;
}

export function check(response, status, text) {
  assert.equal(response.status, status, response.text);
  if (text instanceof RegExp) assert.match(response.text, text);
  else if (text !== undefined) assert.equal(response.text, text);
  return response.headers;
}

export function runCases(title) {
  describe(title, { concurrency: 4 }, () => {
    for (const module of ["express4", "express"]) {
      const express = require(module);
      for (const { name, body } of cases) {
        test(`${module}: ${name}`, (t) => body((...args) => startApp(t, express, ...args), express, t));
      }
    }
  });
}
