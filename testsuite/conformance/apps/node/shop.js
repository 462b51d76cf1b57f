// The shop of ../README.md in Express.
"use strict";

const express = require("express");
const expressWinston = require("express-winston");
const createError = require("http-errors");
const winston = require("winston");
const { ROUTES, askProvider, options, peek } = require("./common.js");

// A user writes require("idemd/express"). The mutation tests load a changed copy of the package.
const { RedisStore } = require(process.env.IDEMD_PACKAGE + "/index.js");
const { idempotency } = require(process.env.IDEMD_PACKAGE + "/express.js");

class CardDeclined extends Error {
  status = 402;
  expose = true;
  code = "card_declined";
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
      throw Object.assign(new CardDeclined("The card was declined."), { charge });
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
  const body = error.expose ? { error: error.message, code: error.code, charge: error.charge, fields: error.fields } : { error: "The payment has failed." };
  res.status(error.status ?? 500).json(body);
}

const store = process.env.IDEMD_URL && new RedisStore(process.env.IDEMD_URL);

const app = express();
app.use(expressWinston.logger({
  transports: [new winston.transports.Stream({ stream: process.stderr })],
  meta: true,
  requestWhitelist: ["url"],
  dynamicMeta: (_req, res) => ({ bytes: res.get("Content-Length"), order_id: res.locals.order?.id }),
}));
app.use(peek);
for (const [path, further] of Object.entries(ROUTES)) {
  const idempotent = store ? idempotency(store, { ...options, ...further }) : (...handlers) => handlers;
  app.post(path, authenticate, authorize, idempotent(express.json(), validate, inEnglish, pay));
}
app.use(renderError);

const server = app.listen(0, "127.0.0.1", () => console.log(`ready ${server.address().port}`));
