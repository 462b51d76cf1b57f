// The server and the console restart while a page is open. console.rs does what this script prints, and answers with the console's address.

const assert = require("node:assert/strict");
const { createInterface } = require("node:readline");
const Redis = require("ioredis");
const { abandon, checkLayout, inChromium, newOperator } = require("./browser.cjs");

const [, url, primary] = process.argv.slice(2);
// Unlike a limit on the time, this holds on a busy machine too. The list's own timer would take 15 polls.
const POLLS_MAX = 6;
const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function order(step) {
  console.log(step);
  return (await answers.next()).value;
}

async function main(browser) {
  const redis = new Redis(primary);
  await Promise.all(["shop:charge:1001", "shop:charge:1002"].map((key) => abandon(redis, key, "web-1:4711")));
  redis.disconnect();
  const { page, press, search, sees } = await newOperator(browser);
  await page.goto(url);
  await sees("#abandoned-note", "1 to 2 of 2");

  // A failed search must not read as "no record". It is repeated as soon as the server is back.
  await order("kill the server");
  await search("1001");
  await Promise.all([sees("#abandoned-note", "cannot connect"), sees("#answer", "cannot tell"), sees("h1", "No connection")]);
  await checkLayout(page, "server-down");
  await order("start the server");
  await sees("#detail", "1 of 1 node ok");
  let polls = 0;
  page.on("requestfinished", (request) => (polls += request.url().endsWith("/status")));
  await Promise.all([sees("#abandoned-note", "1 to 1 of 1"), sees("#answer", "No record has exactly")]);
  assert.ok(polls <= POLLS_MAX, `${polls} polls`);

  // The new console has another token. Its address, in another tab, brings the view back in both.
  await press("shop:charge:1001");
  await sees("dialog dd", /^abandoned/);
  const link = page.url();
  const newUrl = await order("restart the console");
  await sees("#summary", /Not signed in.*Open the new address/s);
  await press("Read again");
  await sees("#operation-note", "Open the new address");
  await sees("dialog .command", "--abort");
  await page.reload();
  await sees("h1", "Not signed in");
  const tab = await page.context().newPage();
  await tab.goto(newUrl);
  await Promise.all([tab.locator("dialog .command").first().waitFor(), sees("dialog .command", "--abort"), sees("#abandoned-note", "1 to 1 of 1")]);
  assert.deepEqual([page.url(), tab.url()], [link, link]);

  // The old address is refused, and does not sign the browser out.
  assert.equal((await tab.goto(url)).status(), 403);
  await page.reload();
  await sees("dialog .command", "--abort");
}

inChromium(main);
