// Writes the workers of the README as payment.mjs, search.mjs, lose.mjs and repeat.mjs: first-extract.mjs README
import { readFileSync, writeFileSync } from "node:fs";

const readme = readFileSync(process.argv[2], "utf8");

/** Returns the code from the comment that starts with `title` to the first match of `end`. */
function printed(title, end) {
  const [code] = readme.match(new RegExp(`^// ${title}.*?(?=${end})`, "ms")) ?? [];
  if (!code) throw new Error(`The README has no code that starts with // ${title}`);
  return code;
}

function replace(code, pattern, replacement) {
  const changed = code.replace(pattern, () => replacement);
  if (changed === code) throw new Error(`A worker in the README does not contain ${pattern}`);
  return changed;
}

/** A worker runs as it is printed, except for the server's address and the hold. */
function write(example, code) {
  const hold = 'process.env.TIME_DIVISOR === "1" ? undefined : Math.floor(60_000 / process.env.TIME_DIVISOR)';
  writeFileSync(`${example}.mjs`, replace(code, '"redis://127.0.0.1:7379", {', `process.env.IDEMD_URL, { holdMs: ${hold},`));
}

const sms = printed("sms.mjs", "^```");
write("payment", printed("worker.mjs", "^```"));
write("search", sms);
// A policy replaces the resolver and the option `createdAt` before it.
for (const policy of ["lose", "repeat"]) {
  write(policy, replace(sms, /^ {4}createdAt: .*?^ {4}\},/ms, printed(`${policy}:`, "\n\n|^```")));
}
