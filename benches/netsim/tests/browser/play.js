// Plays the page of `cargo xtask play` as a viewer does: node play.js CHROMIUM PROGRAM [DIRECTORY]
// It waits for what the page shows, or for the page's own clock, so a slow host only takes longer.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { checkWidths, program, run } = require("./browser.js");

let page;

const button = (name) => page.getByRole("button", { name, exact: true });
const clock = async () => parseFloat(await page.textContent("#clock"));
const until = (seconds) => page.waitForFunction((at) => parseFloat(document.querySelector("#clock").textContent) >= at, seconds);
const count = (selector, wanted) =>
  page.waitForFunction(([selector, wanted]) => document.querySelectorAll(selector).length === wanted, [selector, wanted]);

/** Returns one figure of Raft, of Multi-Paxos and of primary-backup. */
const figures = async (name) => (await page.locator(`dd.${name}`).allTextContents()).map((text) => parseInt(text.replaceAll(",", "")));

/** Waits until all three protocols write, by a rate that has no write from before this call. */
async function writesGoOn() {
  await until((await clock()) + 1.5);
  await page.waitForFunction(() => [...document.querySelectorAll("dd.rate")].every((rate) => rate.textContent !== "0"));
}

async function start(title) {
  console.log(title);
  await button(title).click();
  await page.waitForSelector("#lanes[aria-busy=false]");
}

/** Pauses, and checks that the page fits into a wide and a narrow window. */
async function look(name) {
  await button("Pause").click();
  await count("#figures tr", 4);
  await checkWidths(page, name);
  await button("Play").click();
}

const states = () => page.locator(".state").allTextContents();
const values = (part) => page.$$eval(`select.${part}`, (all) => all.map((select) => select.value));

/** Waits until the lane with this index says something. */
const says = (lane, text) => page.locator(`.lane.c${lane} .state`, { hasText: text }).waitFor();

async function leaderDies() {
  await start("A leader dies");
  for (const kind of ["entries", "control"]) await page.waitForSelector(`path.${kind}[d^=M]`, { state: "attached" });
  await until(9.5);
  await says(2, "No primary: a backup is promoted after 5 s");
  // The entries of the new leader have another colour than those of the dead one.
  for (const lane of [0, 1]) {
    const fills = (bars) => [...document.querySelectorAll(bars)].map((bar) => getComputedStyle(bar).fill);
    const colours = await page.evaluate(fills, `.c${lane} .logs .committed`);
    assert.ok(new Set(colours).size >= 2, `colours: ${colours}`);
  }
  await look("leader");
  await writesGoOn();
  await count(".member.dead", 3);
  const [raft, paxos, primaryBackup] = await figures("pause");
  assert.ok(raft < 1500 && paxos < 1500 && primaryBackup >= 5000, `pauses: ${[raft, paxos, primaryBackup]}`);
}

async function linkIsFull() {
  await start("A link is full");
  await until(5);
  assert.deepEqual(await values("mode"), ["push", "pull", "mixed"]);
  const [push, pull, mixed] = await figures("rate");
  assert.ok(push < 45 && pull < 45 && mixed > 90, `writes a second: ${[push, pull, mixed]}`);
  await look("full");
  await page.selectOption(".c0 .mode", "auto");
  await until((await clock()) + 4);
  const [auto, stillPull] = await figures("rate");
  assert.ok(auto > 90 && stillPull < 45, `writes a second: ${[auto, stillPull]}`);
  await page.selectOption(".c1 .protocol", "paxos");
  await page.locator(".c1 .terms", { hasText: "ballot" }).waitFor();
  assert.deepEqual(await values("mode"), ["auto", "pull", "mixed"]);
}

async function leaderIsCutOff() {
  await start("A leader is cut off");
  await says(2, "Primary cut off");
  await until(10);
  await look("cut-off");
  await writesGoOn();
  await count(".member:nth-last-child(3) .clients:empty", 3);
  const printed = execFileSync(program, ["networks", "cut-off"], { encoding: "utf8" }).split("## cut-off")[1];
  const [head, , ...rows] = printed.match(/^\|.*/gm).map((line) => line.split("|").map((cell) => cell.trim().replaceAll("`", "")));
  const [names, ...shown] = await page.$$eval("#figures tr", (all) => all.map((row) => [...row.cells].map((cell) => cell.textContent)));
  const expected = rows.filter((row) => row[1].endsWith("/push")).map((row) => names.map((name) => row[head.indexOf(name)]));
  assert.deepEqual(shown, expected);
}

async function partialPartition() {
  await start("A partial partition");
  await until(14);
  const behind = "Only member 2 reaches a majority, but its log is behind";
  assert.deepEqual(await states(), [behind, "Member 2 is the leader", behind]);
  assert.deepEqual((await figures("rate")).map(Boolean), [false, true, false]);
  await look("partition");
}

async function writeIsLost() {
  await start("An acknowledged write is lost");
  await says(2, "waiting for the operator");
  await until(9);
  const [raft, paxos, primaryBackup] = await figures("lost-writes");
  assert.ok(raft === 0 && paxos === 0 && primaryBackup > 1000, `lost: ${[raft, paxos, primaryBackup]}`);
  await look("lost");
  await page.selectOption(".c2 .ack", "quorum");
  await start("Replay");
  await until(5);
  await writesGoOn();
  assert.deepEqual(await figures("lost-writes"), [0, 0, 0]);
}

/** Starts a scene with three members, and pauses it before its script causes a fault. */
async function startPaused() {
  console.log("faults of the viewer");
  // Both clicks fall into one turn of the page, so no time passes between them.
  await button("A leader is cut off").evaluate((scene) => [scene, document.querySelector("#pause")].forEach((one) => one.click()));
  await page.waitForSelector("#lanes[aria-busy=false]");
}

async function faultsByClicks() {
  await startPaused();
  await page.click(".c0 .member.leader .number");
  await count(".member.dead", 3);
  await button("Play").click();
  await writesGoOn();
  // The viewer's fault has cancelled the script, which would have cut two links by now.
  await count(".link.cut", 0);
  await count(".member.leader", 3);
  await page.click(".c0 .member.dead .number");
  await count(".member.dead", 0);
  // Without this link, all writes need the member that has restarted.
  const box = await page.locator(".c0 .link .wire").nth(2).boundingBox();
  await page.mouse.click(box.x + box.width / 3, box.y + box.height / 2);
  await count(".link.cut", 3);
  await writesGoOn();
  await page.uncheck("#cut");
  await page.selectOption("#delay", "50");
  await count(".link.slow", 3);
  await page.selectOption("#mbit", "5");
  await page.selectOption(".c0 .mode", "pull");
  await page.getByText("+50 ms, 5 Mbit/s").first().waitFor();
  await writesGoOn();
  assert.deepEqual(await figures("lost-writes"), [0, 0, 0]);
  await look("clicks");
}

async function majorityIsLost() {
  await startPaused();
  for (const index of [0, 1, 2]) {
    await page.selectOption("#link", { index });
    await page.check("#cut");
    await count(".link.cut", 3 * (index + 1));
  }
  await button("Play").click();
  await page.getByText("No majority: too few").nth(2).waitFor();
  await page.uncheck("#cut");
  await writesGoOn();
  await count(".member:nth-last-child(3) .clients:empty", 3);
}

async function otherSitesAreRefused(address) {
  for (const [headers, status] of [[{}, 200], [{ host: "site.test" }, 403], [{ origin: "http://site.test" }, 403]]) {
    const [response] = await once(http.get(address, { headers }), "response");
    assert.equal(response.resume().statusCode, status, JSON.stringify(headers));
  }
}

async function main(emptyPage) {
  const server = spawn(program, ["play", "--no-open"], { stdio: ["ignore", "pipe", "inherit"] });
  process.on("exit", () => server.kill());
  const [address] = String(await once(server.stdout, "data")).match(/http:\S+/);
  await otherSitesAreRefused(address);
  page = emptyPage;
  await page.goto(address);
  await page.selectOption("#slowdown", "1");
  for (const scene of [leaderDies, linkIsFull, leaderIsCutOff, partialPartition, writeIsLost, faultsByClicks, majorityIsLost]) await scene();
  assert.ok(await page.isHidden("#problem"), await page.textContent("#problem"));
}

run(main);
