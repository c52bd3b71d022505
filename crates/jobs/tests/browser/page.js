// Uses the page of the service, on a host that asks for its token. The page is loaded once, and has
// to show the calls of others, also after the host was killed.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const { checkWidths, program, run } = require("../../../../benches/netsim/tests/browser/browser.js");

const TENANT = "müller/söhne & co?";
const HTML = `<img src=x onerror="alert(1)">`;
const dir = fs.mkdtempSync(`${os.tmpdir()}/quorate-jobs-`);
let host;
process.on("exit", () => {
  host?.kill("SIGKILL");
  fs.rmSync(dir, { recursive: true, maxRetries: 5 });
});

const jobq = (...words) =>
  execFileSync(program, ["--dir", `${dir}/data`, ...words], { encoding: "utf8" });
const execute = (tenant, command) => jobq("execute", `tenants/${tenant}`, JSON.stringify(command));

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

/** Starts the host, and returns once its console answers. */
async function start(address, api) {
  const flags = ["--dir", `${dir}/data`, "--secret", `${dir}/secret`, "--api", api];
  host = spawn(program, ["run", "--id=1", `--seeds=1=${address}`, ...flags], { stdio: "ignore" });
  const UNAVAILABLE = 69;
  for (;;) {
    assert.equal(host.exitCode, null, "the host has ended");
    const status = spawn(program, ["--dir", `${dir}/data`, "status"], { stdio: "ignore" });
    if ((await once(status, "exit"))[0] !== UNAVAILABLE) return;
  }
}

async function test(page) {
  const [address, api] = [await freeAddress(), await freeAddress()];
  fs.writeFileSync(`${dir}/secret`, jobq("secret"), { mode: 0o600 });
  await start(address, api);
  jobq("init");
  jobq("wait");
  const password = jobq("secret", "--token", `${dir}/secret`).trim();
  await page.context().setHTTPCredentials({ username: "any", password });

  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  async function submit(form, fields) {
    for (const [name, value] of Object.entries(fields)) {
      await page.fill(`${form} [name=${name}]`, value);
    }
    await page.click(`${form} button`);
  }

  await page.goto(`http://${api}/?tenant=${encodeURIComponent(TENANT)}`);
  await shows("#counts", /^0 credits, 0 waiting/);
  await submit("#put", { task: "paint the fence" });
  await shows("#problem", "TooFewCredits");
  await submit("#grant", { credits: "10" });
  await shows("#counts", /^10 credits/);
  await submit("#put", { task: "paint the fence" });
  await submit("#transfer", { credits: "3", to: "globex" });
  await shows("#counts", /^6 credits, 1 waiting/);

  execute(TENANT, { Put: HTML });
  execute(TENANT, { Put: "w".repeat(120) });
  execute(TENANT, { Take: { seconds: 600 } });
  execute("globex", { Transfer: { to: TENANT, credits: 1 } });
  await shows("#counts", /^5 credits, 2 waiting, 1 taken/);
  await shows("li", "paint the fence (taken)");
  assert.equal(await page.locator("img").count(), 0, "tasks stay text");
  await checkWidths(page, "jobs");

  host.kill("SIGKILL");
  await once(host, "exit");
  await shows("#counts", "Connecting");
  await start(address, api);
  await shows("#counts", /^5 credits/);
  execute(TENANT, { Grant: 2 });
  await shows("#counts", /^7 credits/);
}

run(test, (error) => error.includes("net::ERR_"));
