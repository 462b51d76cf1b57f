// Three hosts have abandoned 300 operations. An operator finds one order by its number alone, and a colleague resolves it from her link.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { writeFileSync } = require("node:fs");
const { dirname } = require("node:path");
const Redis = require("ioredis");
const { abandon, checkLayout, inChromium, newOperator } = require("./browser.cjs");

const [idemctl, url, primary] = process.argv.slice(2);
const KEY = "shop:charge:1001";

async function main(browser) {
  const redis = new Redis(primary);
  const hosts = [["web-1", 1], ["web-2", 25], ["web-3", 4]];
  await Promise.all(hosts.flatMap(([host, processes], index) =>
    Array.from({ length: 100 }, (_, order) => abandon(redis, `shop:charge:${1000 + 100 * index + order}`, `${host}:${4711 + (order % processes)}`))));

  const ada = await newOperator(browser);
  await ada.page.goto(url);
  await ada.sees("#abandoned-title", "300 abandoned operations");
  assert.deepEqual(await ada.page.locator("#by-host button").allTextContents(), ["web-1 100", "web-2 100", "web-3 100"]);
  await ada.press("web-2 100");
  await ada.sees("#by-process", "web-2 (pid 4711) 4");
  await checkLayout(ada.page, "host");

  // The order is of another host, and the chosen one must not hide it.
  await ada.search("1001");
  const seesTheSearch = async ({ page, sees }) => {
    await sees("#answer", /No record has exactly the key 1001\..*only by its whole key/);
    await sees("#abandoned-note", "1 to 1 of 1");
    await sees("#abandoned td", `${KEY} abandoned`);
    assert.equal(await page.locator("#key").inputValue(), "1001");
    assert.doesNotMatch(await page.innerText("body"), /missing|retry runs/);
  };
  await seesTheSearch(ada);
  await checkLayout(ada.page, "search");
  await ada.press(KEY);
  await ada.sees("dialog dd", "web-1 (pid 4711)");
  const link = ada.page.url();
  assert.ok(!link.includes(new URL(url).pathname.replaceAll("/", "")), link);
  await ada.page.reload();
  await ada.sees("dialog dd", /^abandoned: /);
  await seesTheSearch(ada);
  await checkLayout(ada.page, "order-key");
  assert.equal(ada.page.url(), link);
  assert.deepEqual(await ada.page.context().cookies(), []);

  // The link alone gives nothing but the page's files.
  const bob = await newOperator(browser);
  const bodies = [];
  bob.page.on("response", (response) => bodies.push(response.text().catch(() => "")));
  await bob.page.goto(link);
  await bob.sees("#summary", /Not signed in.*open the address that idemctl console has printed/s);
  await checkLayout(bob.page, "signed-out");
  assert.doesNotMatch((await Promise.all(bodies)).join() + (await bob.page.content()), /web-1|idemd1:|shop:charge/);
  assert.equal(await bob.page.evaluate(() => fetch("/api/list").then((response) => response.status)), 403);

  await bob.page.goto(url);
  await bob.sees("dialog dd", /^abandoned: /);
  assert.equal(bob.page.url(), link);
  assert.equal(await bob.page.locator(".outdated").count(), 0);
  const complete = bob.page.locator("dialog .command", { hasText: "--completed" });
  await complete.getByRole("button").click();
  await complete.getByText("Copied").waitFor();
  writeFileSync("FILE", '{"receipt":"r-1001"}');
  const command = await bob.page.evaluate(() => navigator.clipboard.readText());
  assert.match(execSync(command, { env: { PATH: dirname(idemctl) }, encoding: "utf8" }), /^completed/);

  await bob.press("Read again");
  await bob.sees("dialog dl", /completed: .*r-1001/);
  await checkLayout(bob.page, "resolved-key");
  await bob.page.keyboard.press("Escape");
  await bob.sees("#abandoned-note", "No unfinished operation matches");
  await bob.press("Clear");
  await bob.sees("#abandoned-title", "299 abandoned operations");

  // A link of a console on another port goes into the search. So does that console's printed address, whose token must not stay.
  await bob.search(` <${link.replace(/:\d+\//, ":7380/")}>`);
  await bob.sees("dialog dd", /^completed: /);
  assert.equal(bob.page.url(), link);
  await bob.page.keyboard.press("Escape");
  await bob.search(url);
  assert.equal(bob.page.url(), new URL("/", url).href);
  assert.deepEqual(await redis.call("IDEM", KEY, "BEGIN", "f", "retry", 1000).then((reply) => reply[1]), '{"receipt":"r-1001"}');
}

inChromium(main);
