// Gives each line of stdin as a delivery to the worker in the package's README. The build extracts worker.mjs from there.
import { createInterface } from "node:readline";
import { handle } from "./worker.mjs";

console.log("ready");
for await (const line of createInterface({ input: process.stdin })) {
  const [id, card, cents] = line.split(" ");
  handle({ id, card, cents: Number(cents) });
}
