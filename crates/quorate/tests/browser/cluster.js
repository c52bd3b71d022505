// Watches the page of a cluster while a host dies and is replaced. PROGRAM is the example `heal`,
// built with the feature `metrics`. The page is loaded once, and has to renew itself.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const { checkWidths, fail, program, run } = require("../../../../benches/netsim/tests/browser/browser.js");

const HTML = `<img src=x onerror="alert(1)"></script><b>&amp;`;
const NAMES = ["orders", "payments", "sessions", "inventory", HTML, "w".repeat(128)];
const ZONES = ["east", "west", "<i>north</i>"];
const dir = fs.mkdtempSync(`${os.tmpdir()}/quorate-page-`);
const hosts = new Map();
let page;

const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const count = (selector, wanted) =>
  page.waitForFunction(
    ([selector, wanted]) => document.querySelectorAll(selector).length === wanted,
    [selector, wanted],
  );

/** Returns a free address, with a port below those that the system gives to connections. */
let nextPort = 10_000 + (process.pid % 311) * 64;
async function freeAddress() {
  for (;;) {
    const port = nextPort++;
    const server = net.createServer().listen(port, "127.0.0.1");
    if (await once(server, "listening").catch(() => false)) {
      await once(server.close(), "close");
      return `127.0.0.1:${port}`;
    }
  }
}

/** Starts a host, and returns the address of its page once that is open. */
async function start(id, zone, seeds) {
  const http = await freeAddress();
  const addresses = [seeds[id - 1] ?? "127.0.0.1:0", "127.0.0.1:0", http];
  const options = { stdio: ["pipe", "pipe", "inherit"] };
  const host = spawn(program, [id, zone, `${dir}/${id}`, ...addresses, ...seeds], options);
  hosts.set(id, host);
  host.on("exit", () => host.killed || fail(`host ${id} has ended`));
  host.stdin.write("look\n");
  await once(host.stdout, "data");
  host.stdout.resume();
  return `http://${http}/`;
}

async function look(name) {
  console.log(name);
  assert.equal(await page.locator("main :is(img, script, b, i)").count(), 0, "names stay text");
  await checkWidths(page, name);
}

async function healthy() {
  await shows("h1", "Healthy");
  hosts.get(1).stdin.write(`create ${NAMES.join("\t")}\n`);
  await count("#logs tr.good .leader", NAMES.length + 1);
  await shows("h1", "Healthy");
  const names = await page.locator("#logs .name").allTextContents();
  assert.deepEqual(names.sort(), ["catalog", ...NAMES].sort());
  await shows("#logs .policy", "paxos/auto/quorum");
  await shows(".zone", /Zone <i>north<\/i>Host 3up/);
  await look("healthy");
}

async function hostDiesAndIsReplaced(seeds) {
  hosts.get(3).kill("SIGKILL");
  await shows(".host.bad", "Host 3");
  await shows("#troubles li", /<img src=x.*and 4 more.*host 3 is dead.*Next step: add one/);
  assert.equal(await page.getByText("host 3 is dead").count(), 1);
  await shows("h1", "Needs attention");
  await count("#logs .copy.bad", NAMES.length + 1);
  await look("damaged");

  await start(4, ZONES[2], seeds);
  await count('#logs tr.good .copy.good[title^="Host 4"]', NAMES.length + 1);
  await shows("h1", "Healthy");
  await count("#logs .copy.bad", 0);
  await look("replaced");
}

/** Multiplies a real answer, because real moves of small logs end between two looks. */
async function manyLogsAndMoves(address) {
  const health = await (await page.request.get(`${address}health`)).json();
  const well = { ...health.logs[0], serves: true, live_copies: 3, changing: false, unmet: [] };
  const tenant = (_, at) => ({ ...well, id: at + 1, name: `tenant-${at}` });
  health.logs = Array.from({ length: 1000 }, tenant);
  health.settled = false;
  health.findings = health.logs.slice(990).map((log, at) => {
    Object.assign(log, { changing: true, moving_to: [1, 2, 3], percent: 42 + at });
    const what = "evening out the hosts";
    return { cause: "moving", level: "note", host: null, log: log.id, what, next_step: "wait" };
  });
  await page.route("**/health", (route) => route.fulfill({ json: health }));
  await shows("#range", "1–50 of 1,001 logs");
  await shows("#moves li", /tenant-990 from host 4 to host 3.*42 %/);
  await count("#logs tr.busy", 10);
  await look("1000-logs");
  await page.getByRole("button", { name: "Show all 10" }).click();
  await count("#moves progress", 10);
  await page.click("#next");
  await shows("#range", "51–100");
  await page.fill("#search", "tenant-77");
  await count("#logs tr", 11);
  health.logs[777].serves = false;
  await shows("#logs tr:first-child", "tenant-777");
  assert.equal(await page.evaluate(() => document.activeElement.value), "tenant-77");
  await page.locator(".host", { hasText: "Host 3" }).click();
  await shows("#range", "0 logs");
  await page.click("#chosen");
  await largeAndBusyLogsComeFirst(health);
  await equalProblemsAreOne(health);
  await page.unroute("**/health");
}

async function largeAndBusyLogsComeFirst(health) {
  health.logs[500].bytes = 40 * 2 ** 20;
  health.logs[600].commands_per_second = 12_345;
  await page.selectOption("#order", "Largest first");
  await shows("#logs tr:first-child", /tenant-500.*40 MiB/);
  await page.selectOption("#order", "Busiest first");
  await shows("#logs tr:first-child", /tenant-600.*12,345\/s/);
  await page.selectOption("#order", "In trouble first");
}

async function equalProblemsAreOne(health) {
  const halted = { cause: "halted", level: "down", host: null, next_step: "correct the program" };
  halted.commands = [{ line: `shop skip '${HTML}'`, host: 3 }];
  const silent = { cause: "silent", level: "degraded", host: 2, next_step: "start host 2" };
  health.findings = [
    ...health.logs.slice(0, 20).map(({ id }) => ({ ...halted, log: id, what: `${HTML} at ${id}` })),
    ...health.logs.map(({ id }) => ({ ...silent, log: id, what: "host 2 is silent" })),
  ];
  await shows("#troubles li.warn", /and 997 more.*host 2 is silent.*start host 2/);
  await count("#troubles li", 2);
  for (const text of ["host 2 is silent", silent.next_step, halted.next_step]) {
    assert.equal(await page.getByText(text).count(), 1, text);
  }
  assert.equal(await page.locator("#troubles code").first().textContent(), halted.commands[0].line);
  await look("1000-problems");
  await page.getByRole("button", { name: /Likewise.*and 14 more/ }).click();
  await count("#logs tr", 20);
  await shows("#logs tr", /tenant-19.* at 20.*correct the program/);
  await page.click("#chosen");
}

async function quorumAndOwnHostAreLost() {
  for (const id of [2, 4]) hosts.get(id).kill("SIGKILL");
  await count(".host.bad", 3);
  await shows("h1", `${NAMES.length + 1} logs take no writes`);
  await look("down");
  hosts.get(1).kill("SIGKILL");
  await shows("#stale", "What you see is from");
  await look("stale");
}

async function test(emptyPage) {
  page = emptyPage;
  const seeds = [await freeAddress(), await freeAddress(), await freeAddress()];
  const address = await start(1, ZONES[0], seeds);
  page.on("dialog", () => fail("a name has run as a script"));
  page.on("request", (request) => {
    const isOwn = [address, `${address}health`].includes(request.url());
    if (!isOwn || request.method() !== "GET") fail(`the page asks for ${request.url()}`);
  });
  await page.goto(address);
  await shows("#troubles", "waits for seed 2");
  await start(2, ZONES[1], seeds);
  await start(3, ZONES[2], seeds);
  await healthy();
  await hostDiesAndIsReplaced(seeds);
  await manyLogsAndMoves(address);
  await quorumAndOwnHostAreLost();
}

process.on("exit", () => {
  for (const host of hosts.values()) host.kill("SIGKILL");
  fs.rmSync(dir, { recursive: true, maxRetries: 5 });
});
run(test, (error) => hosts.get(1).killed && error.includes("net::ERR_"));
