// Parts that the tests of all pages share. Each is run as: node TEST CHROMIUM PROGRAM [DIRECTORY]

const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const [executablePath, program, screenshots] = process.argv.slice(2);
const WIDE = { width: 1280, height: 900 };
const NARROW = { width: 390, height: 800 };
const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

function fail(error) {
  console.error(error);
  process.exit(1);
}

/** Runs a test with an empty page. Any error in the page fails it, unless it `isExpected`. */
async function run(test, isExpected = () => false) {
  process.exitCode = 1;
  try {
    const browser = await chromium.launch({ executablePath, args: FLAGS });
    const page = await browser.newPage({ viewport: WIDE });
    page.setDefaultTimeout(180_000);
    page.on("pageerror", fail);
    page.on("console", (message) => {
      if (message.type() === "error" && !isExpected(message.text())) fail(message.text());
    });
    await test(page);
    await browser.close();
  } catch (error) {
    fail(error);
  }
  console.log("ok");
  process.exit(0);
}

/** Checks that the page fits into a narrow and a wide window, and takes the screenshots. */
async function checkWidths(page, name) {
  for (const size of [NARROW, WIDE]) {
    await page.setViewportSize(size);
    const fits = await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);
    assert.ok(fits, `${name} is wider than ${size.width}`);
    if (screenshots) {
      await page.screenshot({ path: `${screenshots}/${name}-${size.width}.png`, fullPage: true });
    }
  }
}

module.exports = { checkWidths, fail, program, run };
