// The recipe's application of ../README.md, in Express with pg.
"use strict";

const express = require("express");
const { idempotency, keepBody } = require("idemd/express");
const { Pool } = require("pg");

const { DATABASE_URL, IDEMD_URL, PROVIDER_URL } = process.env;
const HOLD_MS = Number(process.env.HOLD_MS);

const database = new Pool({ connectionString: DATABASE_URL });
// Without a listener, the loss of an idle connection would end the process.
database.on("error", (error) => console.error(error.message));

function callBank(path, options) {
  return fetch(PROVIDER_URL + path, { ...options, signal: AbortSignal.timeout(Math.floor(HOLD_MS / 3)) });
}

/** Resolves to the bank's response. A bank without idempotency keys must first show that it has no such charge. */
async function charge({ derive, signal }, { card, cents, bank }) {
  const reference = derive("order");
  const headers = { "Content-Type": "application/json" };
  if (bank === "modern") {
    headers["Idempotency-Key"] = reference;
  } else {
    const found = await callBank(`/charges?reference=${reference}`);
    if (found.status !== 404) return found;
  }
  signal.throwIfAborted();
  return callBank("/charges", { method: "POST", headers, body: JSON.stringify({ reference, card, cents }) });
}

async function createOrder(req, res) {
  const id = req.idempotency.derive("order");
  const { rows: [row] } = await database.query("SELECT id, charge FROM orders WHERE id = $1", [id]);
  if (row) return res.status(201).json(row);

  const response = await charge(req.idempotency, req.body);
  if (response.status === 402) return res.status(402).json({ error: "The card was declined." });
  if (!response.ok) throw new Error(`The bank responded with ${response.status}.`);
  const { id: chargeId } = await response.json();

  const insert = "INSERT INTO orders (id, charge, card, cents) VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING";
  await database.query(insert, [id, chargeId, req.body.card, req.body.cents]);
  res.status(201).json({ id, charge: chargeId });
}

const idempotent = idempotency(IDEMD_URL, {
  namespace: "shop",
  principal: (req) => req.get("Authorization"),
  scope: "shop",
  repeatable: true,
  holdMs: HOLD_MS,
});

const app = express();
app.use(express.json({ verify: keepBody }));
app.post("/orders", idempotent(createOrder));

const server = app.listen(0, "127.0.0.1", () => console.log(`ready ${server.address().port}`));
