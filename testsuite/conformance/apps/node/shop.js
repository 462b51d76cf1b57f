// The shop of ../README.md in Express.
"use strict";

const express = require("express");
const expressWinston = require("express-winston");
const createError = require("http-errors");
const winston = require("winston");

// A user writes require("idemd/express"). The mutation tests load a changed copy of the package.
const { idempotency } = require(process.env.IDEMD_PACKAGE + "/express.js");

class CardDeclined extends Error {
  status = 402;
  expose = true;
  code = "card_declined";
}

class ProviderUnreachable extends Error {
  status = 503;
}

async function askProvider(req, path, body) {
  try {
    const options = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(req.get("X-Provider") + path, options);
    return await response.json();
  } catch (error) {
    throw error.cause?.code === "ECONNREFUSED" ? new ProviderUnreachable("The provider is unreachable.", { cause: error }) : error;
  }
}

function authenticate(req, res, next) {
  const [, name] = /^Bearer (.+)$/.exec(req.get("Authorization") ?? "") ?? [];
  if (!name) throw createError(401, "Log in first.");
  req.user = { name };
  res.cookie("session", name);
  next();
}

function authorize(req, _res, next) {
  if (req.get("X-Role") === "viewer") throw createError(403, "A viewer cannot pay.");
  next();
}

function validate(req, _res, next) {
  const { card, cents } = req.body ?? {};
  const fields = [];
  if (typeof card !== "string") fields.push("card");
  if (!Number.isInteger(cents) || cents <= 0) fields.push("cents");
  if (fields.length > 0) throw createError(400, "The payment is invalid.", { fields });
  next();
}

function inEnglish(_req, res, next) {
  res.set("Content-Language", "en");
  next();
}

async function pay(req, res, next) {
  const { card, cents } = req.body;
  const id = req.idempotency?.derive("bank") ?? "";
  const { answer, charge, status } = await askProvider(req, "/charges", { id, user: req.user.name, card, cents });
  switch (answer) {
    case "approve":
      res.locals.order = { id: charge };
      return res.status(201).location(`/payments/${charge}`).cookie("receipt", charge).json({ charge, cents });
    case "decline":
      throw new CardDeclined("The card was declined.");
    case "fail":
      throw createError(status);
    case "respond":
      return res.status(status).json({ charge });
    case "nothing":
      return next();
    default:
      throw new TypeError(`The provider's answer ${answer} is unknown.`);
  }
}

function renderError(error, _req, res, next) {
  if (res.headersSent) return next(error);
  const body = error.expose ? { error: error.message, code: error.code, fields: error.fields } : { error: "The payment has failed." };
  res.status(error.status ?? 500).json(body);
}

function connect(url) {
  return idempotency(url, {
    namespace: "shop",
    principal: (req) => req.user.name,
    scope: () => "shop",
    keyPrefix: "payments:",
    replayHeaders: ["Location"],
    storeStatus: (status) => status !== 423,
    noEffectFor: [ProviderUnreachable],
    async resolveAbandoned({ key, derive, principal, req }) {
      const { answer, charge } = await askProvider(req, "/lookups", { id: derive("bank"), user: principal, key });
      if (answer === "charged") return { action: "complete", respond: (res) => res.status(201).json({ charge }) };
      return { action: answer === "never-seen" ? "runAgain" : "unknown" };
    },
  });
}

const idempotent = process.env.IDEMD_URL ? connect(process.env.IDEMD_URL) : (...handlers) => handlers;

const app = express();
app.use(expressWinston.logger({
  transports: [new winston.transports.Stream({ stream: process.stderr })],
  meta: true,
  requestWhitelist: ["url"],
  dynamicMeta: (_req, res) => ({ bytes: res.get("Content-Length"), order_id: res.locals.order?.id }),
}));
app.post("/payments", authenticate, authorize, idempotent(express.json(), validate, inEnglish, pay));
app.use(renderError);

const server = app.listen(0, "127.0.0.1", () => console.log(`ready ${server.address().port}`));
