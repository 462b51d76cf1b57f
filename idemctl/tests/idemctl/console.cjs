// Uses the console in Chromium, as an operator would. console.rs starts the cluster and the console.
// With IDEM_SCREENSHOTS=DIR, it also runs some load for the charts. docs/console.png is its stage `abandoned`.

const assert = require("node:assert/strict");
const { execFileSync, execSync } = require("node:child_process");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { checkLayout, inChromium, screenshots } = require("./browser.cjs");

const [idemctl, url, primary, consolePid] = process.argv.slice(2);
const TIMEOUT_MS = 90_000;
const DAY_MS = 86_400_000;
const HOSTILE = Buffer.concat([Buffer.from(`<img src=x onerror="document.title='owned'">'$(touch owned)\u202e\x1b[2J`), Buffer.of(0xff)]);
const HOSTILE_TEXT = `<img src=x onerror="document.title='owned'">'$(touch owned)\\xe2\\x80\\xae\\x1b[2J\\xff`;

async function runLoad(redis, seconds) {
  for (let end = Date.now() + 1000 * seconds; Date.now() < end; await sleep(20)) {
    const pipeline = redis.pipeline();
    for (let count = 14 + 5 * Math.sin(Date.now() / 4000) + 6 * Math.random(); count > 0; count--) {
      const key = `load:${crypto.randomUUID()}`;
      pipeline.call("IDEM", key, "BEGIN", "f", "o", DAY_MS).call("IDEM", key, "COMPLETE", "f", "o", "{}");
      if (Math.random() < 0.15) pipeline.call("IDEM", key, "BEGIN", "f", "p", DAY_MS);
    }
    await pipeline.exec();
  }
}

/** Another origin knows the whole address, and still gets nothing. */
async function attackFromAnotherPage(context) {
  const server = http.createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>evil"));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const page = await context.newPage();
  await page.goto(`http://127.0.0.1:${server.address().port}/`);
  const results = await page.evaluate((url) => {
    const load = (tag, src) => new Promise((onload, onerror) => document.body.append(Object.assign(document.createElement(tag), { src, onload, onerror })));
    const attempts = [fetch(`${url}api/status`), fetch(`${url}api/status`, { mode: "no-cors" }), load("script", `${url}chart.js`)];
    return load("iframe", url).then(() => Promise.all(attempts.map((attempt) => attempt.then(() => "loaded", () => "blocked"))));
  }, url);
  assert.deepEqual(results, ["blocked", "blocked", "blocked"]);
  assert.ok(page.frames().every((frame) => frame.url() !== url));
  await page.close();
  server.close();
}

async function main(browser) {
  const redis = new Redis(primary, { retryStrategy: null });
  const context = await browser.newContext({ permissions: ["clipboard-read", "clipboard-write"] });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (message) => message.type() === "error" && faults.push(message.text()));
  page.on("request", (request) => request.url().startsWith(new URL("/", url).href) || faults.push(request.url()));
  const sees = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const paste = async () => execSync(await page.evaluate(() => navigator.clipboard.readText()), { env: { PATH: idemctl.replace(/\/[^/]*$/, "") }, encoding: "utf8" });
  const search = async (key) => {
    await page.keyboard.press("/");
    await page.keyboard.type(key);
    await page.keyboard.press("Enter");
  };

  await page.goto(url);
  await sees("h1", "All is well");
  await sees("#detail", "3 of 3 nodes ok");
  assert.ok(await page.locator("#abandoned-section").isHidden());
  await sees("#remarks", /ago \(new_deployment\).*This cluster is new.*idemctl horizon .* --clear/);
  await checkLayout(page, "horizon");
  await redis.call("HORIZON", "CLEAR");
  await page.locator("#remarks").waitFor({ state: "hidden" });
  const background = async (colorScheme) => (await page.emulateMedia({ colorScheme }), page.evaluate(() => getComputedStyle(document.body).backgroundColor));
  assert.notEqual(await background("dark"), await background("light"));
  for (let order = 0; !/acquired [1-9]/.test(await page.locator(".legend").first().textContent()); await sleep(20)) {
    await redis.pipeline().call("IDEM", `warm:${order}`, "BEGIN", "f", "o", DAY_MS).call("IDEM", `warm:${order++}`, "ABORT", "f", "o").exec();
  }
  await runLoad(redis, screenshots ? 58 : 0);
  await checkLayout(page, "calm");

  // A key is found with the keyboard alone, and a hostile result stays text.
  await redis.call("IDEM", "payments:done", "BEGIN", "f", "o", DAY_MS);
  await redis.call("IDEM", "payments:done", "COMPLETE", "f", "o", HOSTILE);
  await search("payments:done");
  await sees("dialog dd", HOSTILE_TEXT);
  await page.keyboard.press("Escape");
  await page.locator("#key").blur();
  await search("payments:never");
  await sees("#answer", "No record has exactly the key payments:never.");
  await sees("#abandoned-note", "No unfinished operation matches");
  await page.locator("#key").blur();
  await search(HOSTILE_TEXT);
  await sees("#answer code", "<img src=x");
  await sees("#abandoned-title", "<img src=x");
  assert.equal(await page.locator("img").count(), 0);
  await page.locator("#clear").click();

  // Abandoned operations appear, and go after the commands that the page offers.
  const keys = ["payments:order-48213", "payments:order-48219", "payments:refund-7730"];
  const owners = ["web-1:4711", "web-2:815", "web-2:815"].map((worker, index) => `idemd1:${String(index).repeat(32)}@${worker}`);
  // The first operation is older than its retention, so it is forgotten.
  const agesMs = [1.5 * DAY_MS, DAY_MS / 8, DAY_MS / 96];
  for (const [index, key] of keys.entries()) await redis.call("IDEM", key, "BEGIN", "f", owners[index], DAY_MS, "HOLD", 1, "KEEP", "AGE", agesMs[index]);
  await Promise.all([sees("#abandoned td", keys[2]), sees("#problems", "3 operations"), runLoad(redis, screenshots ? 8 : 0)]);
  await sees("#prefixes td", "2 of 1,000");
  await sees("#abandoned tbody tr:nth-child(1)", /order-48213 record may be lost–1d 12h ago.*23h 5\dm$/);
  await sees("#abandoned tbody tr:nth-child(2)", /order-48219.*web-2 \(pid 815\)3h \dm ago.*does not expire$/);
  // Each operation is counted once.
  await sees("#figures", /^Completed[\d,]+Running0Abandoned3$/);
  await sees("#prefixes tr", /^payments:03/);
  await checkLayout(page, "abandoned");
  await page.locator("#abandoned button", { hasText: keys[0] }).press("Enter");
  await sees("dialog dd", "abandoned, record may be lost");
  assert.doesNotMatch(await page.locator("dialog").innerText(), /--postpone|run again/);
  await checkLayout(page, "forgotten-key");
  await page.keyboard.press("Escape");
  // An operation without KEEP comes first, because it can run again at its deadline.
  keys.push("payments:order-48230");
  await redis.call("IDEM", keys.at(-1), "BEGIN", "f", "o", DAY_MS / 3, "HOLD", 1);
  await sees("#abandoned tbody tr:nth-child(1)", /order-48230.*7h 5\dm$/);
  // A failed request comes last, with its name and its note.
  keys.push("payments:{9ab435f92b4149354730990954cee08f3d0c059c6141355eeaa0dacb3da7bef1}");
  const label = ["NAME", "shop POST /payments", "NOTE", "trace=4bf92f3577b34da6a3ce929d0e0e4736 order 48231"];
  await redis.call("IDEM", keys.at(-1), "BEGIN", "f", "o", DAY_MS, "HOLD", 1, "KEEP", "SLIDING", ...label);
  await sees("#abandoned tbody tr:last-child", /shop POST \/payments.*order 48231.*7d 0h without a retry$/);
  await sees("#problems", "1 failed HTTP request in case");
  await checkLayout(page, "labels");
  await redis.call("IDEM", HOSTILE, "BEGIN", "f", HOSTILE, DAY_MS, "HOLD", 1, "NAME", HOSTILE, "NOTE", HOSTILE);
  await sees("#abandoned .label", HOSTILE_TEXT);
  await page.locator("#abandoned button", { hasText: HOSTILE_TEXT }).press("Enter");
  await page.locator("dialog .command", { hasText: "--abort" }).getByRole("button").press("Enter");
  while (!(await page.evaluate(() => navigator.clipboard.readText())).includes("--abort")) await sleep(20);
  await sees("dialog .command", "--postpone 1d");
  await sees("dialog dl div", /^note'<img src=x/);
  await checkLayout(page, "hostile-key");
  assert.match(await paste(), /^aborted/);
  assert.equal(await redis.exists(HOSTILE), 0);
  await page.keyboard.press("Escape");
  for (const [index, owner] of [`${owners[0]}-forgotten`, owners[1], owners[2], "o", "o"].entries()) {
    execFileSync(idemctl, ["resolve", primary, keys[index], "--owner", owner, "--abort"]);
  }
  await page.locator("#abandoned-section").waitFor({ state: "hidden" });
  await sees("h1", "All is well");
  assert.equal(await page.locator("img").count(), 0);

  await attackFromAnotherPage(context);

  // The node in ADDR dies. The page shows that, and follows the new primary.
  const pid = Number(/process_id:(\d+)/.exec(await redis.info("server"))[1]);
  redis.disconnect();
  process.kill(pid, "SIGKILL");
  await sees(`#nodes [data-address="${primary}"]`, "down");
  await sees("#detail", /2 of 3 nodes ok\. .* is the primary/);
  await sees("#problems", "Start the node");
  assert.match(await page.title(), /payments/);
  await checkLayout(page, "down");
  await page.locator("#key").blur();
  await search("payments:done");
  await sees("dialog dd", "completed");
  await page.keyboard.press("Escape");
  assert.deepEqual(faults, []);

  // Old figures must not look current.
  process.kill(Number(consolePid), "SIGKILL");
  await sees("h1", "No connection");
  await checkLayout(page, "lost");
}

inChromium(main);
