// Gives each line of stdin as a delivery to a worker in the package's README. first-extract.mjs has written the workers.
import { createInterface } from "node:readline";

const { EXAMPLE } = process.env;
const { handle } = await import(`./${EXAMPLE}.mjs`);

const creationTimes = new Map();

console.log("ready");
for await (const line of createInterface({ input: process.stdin })) {
  const [id, target, content] = line.split(" ");
  const createdAt = creationTimes.getOrInsert(id, Date.now());
  handle(EXAMPLE === "payment" ? { id, cardToken: target, cents: Number(content), createdAt } : { id, to: target, text: content, createdAt });
}
