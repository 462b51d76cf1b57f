// A provider's outage abandons 300 operations of two workers and one HTTP route, and their retries keep running.
//
// The operator finds five named orders in the console, and resolves everything with the commands of the console and the runbook.
// Each order must end with exactly one charge, and with its own receipt. IDEM_SCREENSHOTS=DIR also saves docs/images/console-outage.png there.

const assert = require("node:assert/strict");
const { fork, spawnSync } = require("node:child_process");
const { on } = require("node:events");
const { readFileSync, writeFileSync } = require("node:fs");
const { dirname } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { checkLayout, inChromium, screenshots } = require("./browser.cjs");

const [idemctl, url, primary] = process.argv.slice(2);
const TIMEOUT_MS = 90_000;
const RUNBOOK = readFileSync(`${__dirname}/../../../docs/guides/runbook.md`, "utf8").replace(/\\\n +/g, "");

function shell(line) {
  const { status, stdout, stderr } = spawnSync("sh", ["-c", line], { env: { PATH: `${dirname(idemctl)}:.:${process.env.PATH}` }, encoding: "utf8" });
  return `${stdout}${stderr}[exit code ${status}]`;
}

/** The runbook's first command with `words`, in which the operator has put this incident's values. */
function runbook(words, values = {}) {
  const line = RUNBOOK.split("\n").map((text) => text.replace(/^\$ /, "")).find((text) => text.startsWith("idemctl ") && text.includes(words));
  return Object.entries({ "127.0.0.1:6379": primary, ...values }).reduce((text, [shown, real]) => {
    assert.ok(text.includes(shown), `${shown} is not in ${text}`);
    return text.replace(shown, real);
  }, line);
}

async function until(what, isTrue) {
  for (const end = Date.now() + TIMEOUT_MS; !(await isTrue()); await sleep(50)) assert.ok(Date.now() < end, `timed out until ${what}`);
}

function startWorker(host, kind, first, count) {
  const child = fork(`${__dirname}/provider_outage_worker.cjs`, [primary, host, kind, first, count]);
  const next = async (isWanted) => {
    for await (const [message] of on(child, "message", { close: ["exit"] })) if (isWanted(message)) return message;
    throw new Error(`the worker ${kind} has exited`);
  };
  const tell = (message) => (child.send(message), next((reply) => reply === "done"));
  return { host, name: `${host} (pid ${child.pid})`, tell, finished: next((message) => message.results) };
}

const ledger = () => readFileSync("ledger", "utf8").split("\n").filter(Boolean).map((line) => line.split(" "));
const chargedOrder = (id) => ledger().find(([charged]) => charged === id)?.[1];

async function main(browser) {
  writeFileSync("ledger", "");
  writeFileSync("ask-provider", /```sh\n(#!\/bin\/sh\n.*?)```/s.exec(RUNBOOK)[1], { mode: 0o755 });
  const lookup = `awk -v id="$1" '$1 == id { print "charged {\\"receipt\\":\\"" $2 "\\"}"; found = 1 } END { if (!found) print "never-seen" }' ledger`;
  writeFileSync("my-provider-lookup", `#!/bin/sh\n${lookup}\n`, { mode: 0o755 });
  const workers = [startWorker("queue-1", "charge", 1000, 140), startWorker("queue-12", "refund", 2000, 100), startWorker("web-3", "request", 3000, 60)];
  const [charges, refunds, requests] = workers;

  const context = await browser.newContext({ permissions: ["clipboard-read", "clipboard-write"] });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.message));
  const sees = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const press = (name) => page.getByRole("button", { name, exact: true }).press("Enter");
  const search = async (text) => {
    await page.keyboard.press("Escape");
    await page.locator("#key").fill(text);
    await page.keyboard.press("Enter");
  };
  const copy = async (selector, hasText) => {
    await page.evaluate(() => navigator.clipboard.writeText(""));
    await page.locator(selector, { hasText }).getByRole("button").press("Enter");
    const read = () => page.evaluate(() => navigator.clipboard.readText());
    await until("the clipboard has the text", read);
    return read();
  };
  const listed = () => page.locator("#abandoned td button").allTextContents();

  // The console counts the operations, and its pages have each of them once.
  await page.goto(url);
  await sees("#abandoned-title", "300 abandoned operations");
  await sees("#figures", /Running0Abandoned300$/);
  await Promise.all(workers.map((worker) => worker.tell({ state: "up" })));
  assert.deepEqual(await page.locator("#by-prefix button").allTextContents(), ["payments:charge: 140", "shop:refund: 100", "web:payments: 60"]);
  assert.deepEqual(await page.locator("#by-host button").allTextContents(), [`${charges.host} 140`, `${refunds.host} 100`, `${requests.host} 60`]);
  await checkLayout(page, "outage");
  if (screenshots) await page.locator("#abandoned-section").screenshot({ path: `${screenshots}/console-outage.png` });
  const keys = [];
  for (let first = 1; first <= 300; first += 50) {
    if (first > 1) await press("Next");
    await sees("#abandoned-note", `${first} to ${first + 49} of 300`);
    keys.push(...(await listed()));
  }
  assert.equal(new Set(keys).size, 300);
  assert.ok(await page.locator("#next").isDisabled());
  await press("Previous");
  await sees("#abandoned-note", "201 to 250 of 300");

  // The filters, and a prefix in the search.
  await press(`${requests.host} 60`);
  await press(`${requests.name} 60`);
  await sees("#abandoned-note", "1 to 50 of 60");
  assert.ok((await listed()).every((key) => key.startsWith("web:payments:")));
  for (const [prefix, note] of [["shop:refund:", "1 to 50 of 100"], ["shop:refund:201", "1 to 10 of 10"], ["shop:mail:", "No unfinished operation matches"]]) {
    await search(prefix);
    await sees("#abandoned-note", note);
    assert.ok((await listed()).every((key) => key.startsWith(prefix)));
    assert.ok(await page.locator("dialog").isHidden());
  }
  await press("Clear");
  for (const [prefix, worker, note] of [["", "queue-1", "1 to 50 of 140"], ["payments:", "queue-12", "No abandoned operation matches"]]) {
    await page.locator("#prefix").fill(prefix);
    await page.locator("#worker").fill(worker);
    await press("Filter");
    await sees("#abandoned-note", note);
  }
  await press("Clear");
  await sees("#abandoned-note", "1 to 50 of 300");

  // Support names five orders. The operator opens each, asks the provider, and pastes the command that fits.
  const requestKey = (order) => shell(`idemctl key ${order} --principal ada --namespace shop --scope default --prefix web:payments:`).split("\n")[0];
  const open = async (key, worker) => {
    await search(key);
    await sees("dialog dl", key);
    await sees("dialog dd", worker.name);
    assert.doesNotMatch(await page.locator("dialog").innerText(), /died|hangs/);
  };
  const decide = async (id) => {
    if (!chargedOrder(id)) return shell(await copy("dialog .command", "--abort"));
    writeFileSync("receipt.json", JSON.stringify({ receipt: chargedOrder(id) }));
    return shell((await copy("dialog .command", "--completed")).replace("FILE", "receipt.json").replace("STATUS", "201").replace("TYPE", "application/json"));
  };
  for (const [key, worker, outcome] of [
    ["payments:charge:1138", charges, "completed"],
    ["payments:charge:1077", charges, "aborted"],
    ["shop:refund:2099", refunds, "aborted"],
    [requestKey(3058), requests, "completed"],
    [requestKey(3007), requests, "aborted"],
  ]) {
    await open(key, worker);
    let id = key.split(":").at(-1);
    if (worker === requests) {
      await page.locator(".derive input").fill("charge");
      await press("Show id");
      id = await copy(".derive .command");
      await checkLayout(page, "request-key");
    }
    assert.match(await decide(id), new RegExp(`^${outcome} .*\\n\\[exit code 0]$`));
  }

  // The operator opens a sixth order, and notes the time. The provider has no charge for it, and has accepted no refund.
  await open("payments:charge:1001", charges);
  const noted = new Date().toISOString();
  assert.equal(chargedOrder("1001") ?? chargedOrder("2001"), undefined);
  // Then newer attempts charge that order and one refund, and are abandoned too.
  await Promise.all([charges.tell({ chargeAndTimeOut: "1001" }), refunds.tell({ chargeAndTimeOut: "2001" })]);
  await until("the newer holds have ended", () => ["payments:charge:1001", "shop:refund:2001"].every((key) => shell(`idemctl inspect ${primary} ${key}`).includes("abandoned: ")));
  await page.waitForResponse(/api\/status/);
  assert.match(shell(await copy("dialog .command", "--abort")), /^replaced .*outdated.*\n\[exit code 2]$/);
  await page.reload();
  await sees("dialog .outdated", "ask again");
  await open("payments:charge:1001", charges);
  await sees("dialog .outdated", "ask again");
  await checkLayout(page, "outdated-key");
  assert.match(await decide("1001"), /^completed/);

  // The runbook resolves the rest. The script has no terminal, so it passes --yes, and this provider allows a high rate.
  const abort = runbook("> aborted.txt", { "payments:charge:": "shop:refund:", " --newer-than 3h --older-than 1h": "", "2027-01-04T04:40:00Z": noted });
  assert.match(shell(abort), /excludes 1 abandoned operation.* 98 aborted\n\[exit code 0]$/s);
  await open("shop:refund:2001", refunds);
  assert.match(await decide("2001"), /^completed/);
  assert.match(shell(runbook("> resolved.txt", { "--yes": "--yes --rate 1000", "--name charge": "--unnamed" })), / 68 aborted, 69 completed\n\[exit code 0]$/);
  assert.match(shell(runbook("--derive NAME", { "payments:": "web:payments:", "POST /payments": "POST", NAME: "charge --yes --rate 1000" })), / 29 aborted, 29 completed\n\[exit code 0]$/);

  const results = Object.assign({}, ...(await Promise.all(workers.map((worker) => worker.finished))).map((message) => message.results));
  const orders = Object.keys(results);
  assert.equal(orders.length, 300);
  assert.deepEqual(ledger().map(([, order]) => order).sort(), orders);
  assert.deepEqual(Object.values(results), orders.map((receipt) => ({ receipt })));
  assert.match(shell(runbook("idemctl pending")), /^idemctl: 0 abandoned operations/);
  await sees("h1", "All is well");
  await page.keyboard.press("Escape");
  await press("Clear");
  await page.locator("#abandoned-section").waitFor({ state: "hidden" });
  assert.deepEqual(faults, []);
}

inChromium(main);
