// ioredis.js PORT…: what ordinary programs do with ioredis, against the members that listen there.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const Redis = require("ioredis");

const ports = process.argv.slice(2).map(Number);
const clients = [];

function client(options) {
  const one = new Redis({ port: ports[0], ...options });
  clients.push(one);
  return one;
}

async function transactions(r) {
  await r.set("number", 1);
  assert.deepEqual(await r.multi().incr("number").get("number").exec(), [[null, 2], [null, "2"]]);
  const other = client({ port: ports[1] });
  await r.watch("number");
  await other.set("number", 7);
  assert.equal(await r.multi().set("number", 0).exec(), null);
  await assert.rejects(r.multi().incr("number").call("LPUSH", "list", 1).exec(), /EXECABORT/);
  assert.equal(await r.get("number"), "7");
}

async function pipelines(r) {
  const pipeline = r.pipeline();
  for (let number = 0; number < 2000; number++) {
    pipeline.set(`p${number % 10}`, number).get(`p${number % 10}`);
  }
  const answers = await pipeline.exec();
  assert.ifError(answers.find(([error]) => error)?.[0]);
  assert(answers.every(([error, answer], at) => !error && answer === (at % 2 ? `${at >> 1}` : "OK")));
}

async function scripts(r) {
  r.defineCommand("swap", {
    numberOfKeys: 1,
    lua: "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old",
  });
  await r.set("swapped", "old");
  assert.equal(await r.swap("swapped", "new"), "old");
  assert.equal(await r.get("swapped"), "new");
}

async function events(r) {
  const listener = client({ port: ports[2] });
  await listener.subscribe("__keyspace@0__:told");
  const told = once(listener, "message");
  await r.set("told", 1);
  assert.deepEqual(await told, ["__keyspace@0__:told", "set"]);
}

async function sentinels() {
  const addresses = ports.map((port) => ({ host: "127.0.0.1", port }));
  const r = client({ sentinels: addresses, name: "mymaster", port: undefined });
  assert.equal(await r.set("found", "yes"), "OK");
  assert.equal((await r.role())[0], "master");
}

async function main() {
  const r = client();
  for (const test of [transactions, pipelines, scripts, events, sentinels]) {
    await test(r);
  }
}

main().then(
  () => clients.forEach((one) => one.disconnect()),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
