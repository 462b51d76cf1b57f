// The operator never loses her place: in the address, with the keyboard, in an open attempt, or on a phone.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { abandon, checkLayout, inChromium, newOperator } = require("./browser.cjs");

const [, url, primary] = process.argv.slice(2);

async function main(browser) {
  const redis = new Redis(primary);
  const owners = new Map();
  // The list can show many counts, and the problem has several commands.
  for (let order = 100; order < 230; order++) {
    const key = `shop:${"abcdefghijklm"[order % 13]}:${order}`;
    owners.set(key, await abandon(redis, key, `payments-worker-${order % 13}:4711`));
  }
  const { page, press, search, sees } = await newOperator(browser, { viewport: { width: 390, height: 844 } });
  const focused = () => page.evaluate(() => (document.activeElement.matches("input") ? `#${document.activeElement.id}` : document.activeElement.textContent));
  const listed = () => page.locator("#abandoned td button").allTextContents();
  const abort = (key) => redis.call("IDEM", key, "ABORT", "f", owners.get(key));

  await page.goto(url);
  await Promise.all([sees("#abandoned-note", "1 to 50 of 130"), sees("#problems", "130 operations")]);
  const { y, height } = await page.locator("#abandoned tbody tr").first().boundingBox();
  assert.ok(y + height <= 844, `the first row ends at ${y + height}`);
  await checkLayout(page, "many");

  // The filters and the pages, through reload, Back and Forward.
  await page.locator("#prefix").fill("shop:");
  await press("Filter");
  await sees("#abandoned-title", "130 abandoned operations with the prefix shop:");
  for (const range of ["51 to 100", "101 to 130"]) {
    await press("Next");
    await sees("#abandoned-note", range);
    assert.equal(await focused(), "Next");
  }
  await page.reload();
  await sees("#abandoned-note", "101 to 130");
  assert.equal(await page.locator("#prefix").inputValue(), "shop:");
  for (const [step, range] of [[() => press("Previous"), "51 to 100"], [() => page.goBack(), "101 to 130"], [() => page.goForward(), "51 to 100"]]) {
    await step();
    await sees("#abandoned-note", range);
  }
  await press("payments-worker-3 10");
  await sees("#abandoned-note", "1 to 10 of 10");
  assert.equal(await focused(), "payments-worker-3 10");

  // Escape returns to the row, also after a redraw or a reload. Once that row is resolved, it returns to the next one.
  const keys = await listed();
  const closes = async (meanwhile, expected) => {
    await press(keys[5]);
    await sees("dialog dd", /^abandoned/);
    await meanwhile();
    await page.keyboard.press("Escape");
    assert.equal(await focused(), expected);
    assert.doesNotMatch(page.url(), /key=/);
  };
  await closes(() => abort(keys[0]).then(() => sees("#abandoned-note", "of 9")), keys[5]);
  await closes(() => page.reload().then(() => sees("#abandoned-note", "of 9")), keys[5]);
  await closes(() => abort(keys[5]).then(() => sees("#abandoned-note", "of 8")), keys[6]);
  await abort(keys[1]);
  await sees("#abandoned-note", "of 7");
  assert.equal(await focused(), keys[6]);

  // One state has one word.
  await redis.call("IDEM", "shop:slow", "BEGIN", "f", "o", 600_000);
  await search(" 'shop:slow' ");
  await Promise.all([sees("dialog dd", /^running: /), sees("#abandoned td", "shop:slow running"), sees("#figures", "Running1")]);
  await page.keyboard.press("Escape");
  assert.equal(await focused(), "#key");
  await sees("#answer", "A record has exactly this key: shop:slow (running)");
  await search("x".repeat(70_000));
  await sees("#abandoned-note", "The text is too long");

  // A newer attempt takes the open key. The commands keep the old owner until the operator reads again, and then she is warned.
  await search(keys[6]);
  await sees("dialog .command", owners.get(keys[6]));
  await sees("#operation-time", /^Read \d+s ago, at \d{4}-.*Z/);
  const link = page.url();
  await abort(keys[6]);
  const newer = await abandon(redis, keys[6], "web-9:1");
  await abort(keys[7]);
  await sees("#abandoned td", "web-9");
  assert.ok(!(await page.innerText("dialog")).includes(newer));
  const isWarned = (operator) => Promise.all([operator.sees("dialog .outdated", "ask again"), operator.sees("dialog .command", newer)]);
  const leave = () => page.keyboard.press("Escape");
  await press("Read again");
  await isWarned({ sees });
  assert.equal(await focused(), "Read again");
  for (const step of [() => page.reload(), () => leave().then(() => page.goBack()), () => leave().then(() => search(keys[6]))]) {
    await step();
    await isWarned({ sees });
  }
  // The link from before that attempt warns its reader too.
  const colleague = await newOperator(browser);
  await colleague.page.goto(url);
  await colleague.search(link);
  await isWarned(colleague);
}

inChromium(main);
