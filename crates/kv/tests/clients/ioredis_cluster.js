// ioredis_cluster.js PORT: a cluster client that shards.py drives. Each line of the input is a command or `tests TAG…`, and gets one line.
const assert = require("node:assert/strict");
const readline = require("node:readline");
const { promisify } = require("node:util");
const { Cluster } = require("ioredis");

const r = new Cluster([{ host: "127.0.0.1", port: Number(process.argv[2]) }]);
const keys = Array.from({ length: 100 }, (_, n) => `key${n}`);
const onPrimaries = (call) => Promise.all(r.nodes("master").map(call));
r.defineCommand("swap", { numberOfKeys: 2, lua: "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[2], old) return old" });

async function allKeys() {
  const flush = async () => {
    // A former leader still serves its keys, so no MOVED has told the client who the primaries are now.
    await promisify(r.refreshSlotsCache).call(r);
    const answers = await Promise.allSettled([onPrimaries((node) => node.flushdb()), onPrimaries((node) => node.dbsize())]);
    answers.forEach(({ reason }) => assert.ifError(reason));
  };
  // A host that has lost a shard says so once on each connection.
  await flush().catch((error) => (/CLUSTERDOWN other hosts/.test(error.message) ? flush() : Promise.reject(error)));
  await Promise.all(keys.map((key) => r.set(key, key)));
  assert.deepEqual(await Promise.all(keys.map((key) => r.get(key))), keys);
  assert.equal((await onPrimaries((node) => node.dbsize())).reduce((sum, size) => sum + size), keys.length);
  const scanned = await onPrimaries((node) => node.scanStream({ count: 7 }).toArray());
  assert.deepEqual([...new Set(scanned.flat(2))].sort(), [...keys].sort());
  assert.deepEqual((await onPrimaries((node) => node.keys("*"))).flat().sort(), [...keys].sort());
  await assert.rejects(r.mset("a", 1, "b", 2), /CROSSSLOT/);
}

async function oneSlot(tag) {
  const [one, other] = [`{${tag}}:one`, `{${tag}}:other`];
  assert.deepEqual(await r.pipeline().mset(one, 1, other, 0).incr(one).exec(), [[null, "OK"], [null, 2]]);
  assert.deepEqual(await r.multi().incr(one).get(other).exec(), [[null, 3], [null, "0"]]);
  await r.watch(one);
  await r.incr(one);
  assert.equal(await r.multi().set(one, 0).exec(), null);
  assert.equal(await r.swap(one, other), "4");
  assert.deepEqual(await r.mget(one, other), ["4", "4"]);
}

async function tests(tags) {
  await r.ping();
  await allKeys();
  for (const tag of tags) {
    await oneSlot(tag);
  }
  return "OK";
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...words] = line.split(" ");
    console.log(name === "tests" ? await tests(words) : await r.call(name, ...words).catch(String));
  }
  r.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
