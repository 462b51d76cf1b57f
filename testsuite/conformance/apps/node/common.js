// The shops in Express and in NestJS share the provider's client, the check of the body, and the adapter's options.
"use strict";

const { text } = require("node:stream/consumers");
const express = require("express");
const { keepBody } = require(process.env.IDEMD_PACKAGE + "/express.js");

class ProviderUnreachable extends Error {
  status = 503;
}

async function askProvider(req, path, body) {
  try {
    const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(req.get("X-Provider") + path, request);
    return await response.json();
  } catch (error) {
    throw error.cause?.code === "ECONNREFUSED" ? new ProviderUnreachable("The provider is unreachable.", { cause: error }) : error;
  }
}

async function peek(req, res, next) {
  if (req.get("X-Peek") === "keep") return express.json({ verify: keepBody })(req, res, next);
  if (req.get("X-Peek") === "consume") await text(req);
  next();
}

const options = {
  namespace: "shop",
  principal: (req) => ({ authenticationType: "Bearer", subject: req.user.name }),
  scope: "shop",
  keyPrefix: "payments:",
  storeStatus: (status) => status !== 423,
  noEffectFor: [ProviderUnreachable],
  async resolveAbandoned({ key, derive, principal, req }) {
    const { answer, charge } = await askProvider(req, "/lookups", { id: derive("bank"), user: principal.subject, key });
    if (answer === "charged") return { action: "complete", respond: (res) => res.status(201).json({ charge }) };
    return { action: answer === "never-seen" ? "runAgain" : "unknown" };
  },
};

/** Each route, and its further options. */
const ROUTES = {
  "/payments": {},
  "/orders": { repeatable: true },
  "/tips": { keyRequired: false },
  "/transfers": { holdMs: 3000 },
};

module.exports = { ProviderUnreachable, ROUTES, askProvider, options, peek };
