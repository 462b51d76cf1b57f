// What the console's tests in Chromium share.
// With IDEM_SCREENSHOTS=DIR, they save each stage: light and dark, at laptop and phone width.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { chromium } = require("playwright-core");

const screenshots = process.env.IDEM_SCREENSHOTS;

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

/** Runs `main(browser)`, and prints `ok` or the failure. */
async function inChromium(main) {
  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  try {
    await main(browser);
    console.log("ok");
  } catch (error) {
    console.error(error, await browser.contexts()[0]?.pages()[0]?.innerText("body"));
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}

module.exports = { checkLayout, inChromium, screenshots };
