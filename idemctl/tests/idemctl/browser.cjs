// What the console's tests in Chromium share.
// With IDEM_SCREENSHOTS=DIR, they save each stage: light and dark, at laptop and phone width.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { chromium } = require("playwright-core");

const screenshots = process.env.IDEM_SCREENSHOTS;
const TIMEOUT_MS = 90_000;
const faults = [];

async function checkLayout(page, name) {
  for (const [width, height] of [[360, 740], [1280, 800]]) {
    await page.setViewportSize({ width, height });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} overflows at ${width}`);
    for (const colorScheme of screenshots ? ["dark", "light"] : []) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${screenshots}/${name}-${width}-${colorScheme}.png`, fullPage: !name.endsWith("key") });
    }
  }
}

/** A page in a browser profile of its own, with the steps of an operator. A script's error on the page fails the test. */
async function newOperator(browser, options) {
  const context = await browser.newContext({ permissions: ["clipboard-read", "clipboard-write"], ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  context.on("weberror", (fault) => faults.push(fault.error().stack));
  const page = await context.newPage();
  const search = async (text) => {
    await page.locator("#key").fill(text);
    await page.keyboard.press("Enter");
  };
  return {
    page,
    search,
    sees: (selector, hasText) => page.locator(selector, { hasText }).first().waitFor(),
    press: (name) => page.getByRole("button", { name, exact: true }).press("Enter"),
  };
}

/** Begins an operation as a library on `worker` would, and lets its hold end at once. */
function abandon(redis, key, worker, ...options) {
  const owner = `idemd1:${crypto.randomUUID().replaceAll("-", "")}@${worker}`;
  return redis.call("IDEM", key, "BEGIN", "f", owner, 86_400_000, "HOLD", 1, "KEEP", ...options).then(() => owner);
}

/** Runs `main(browser)`, and prints `ok` or the failure. */
async function inChromium(main) {
  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  try {
    await main(browser);
    assert.deepEqual(faults, []);
    console.log("ok");
  } catch (error) {
    console.error(error, faults);
    for (const page of browser.contexts().flatMap((context) => context.pages())) console.error(page.url(), await page.innerText("body"));
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}

module.exports = { abandon, checkLayout, inChromium, newOperator, screenshots };
