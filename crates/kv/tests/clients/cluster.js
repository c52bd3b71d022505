// cluster.js LIBRARY PORT: a cluster client that shards.py drives. Each line of the input gets one line, and is a command,
// `tests TAG…`, `scan` to begin a scan of all keys, or `rest` to finish it.
const assert = require("node:assert/strict");
const readline = require("node:readline");
const { promisify } = require("node:util");

const [library, host, port] = [process.argv[2], "127.0.0.1", Number(process.argv[3])];
const keys = Array.from({ length: 100 }, (_, n) => `key${n}`);
const COUNT = 7;

// Each library gives `call`, the commands about all keys, `pages` of a scan, `refresh` for its map, and `oneSlot`, which
// tests requests with several keys.
const libraries = {
  async ioredis() {
    const r = new (require("ioredis").Cluster)([{ host, port }]);
    const onPrimaries = (call) => Promise.all(r.nodes("master").map(call));
    r.defineCommand("swap", { numberOfKeys: 2, lua: SWAP });
    await r.ping();
    return {
      call: (...words) => r.call(...words),
      refresh: () => promisify(r.refreshSlotsCache).call(r),
      flush: () => onPrimaries((node) => node.flushdb()),
      dbsize: async () => (await onPrimaries((node) => node.dbsize())).reduce((sum, size) => sum + size),
      keys: async () => (await onPrimaries((node) => node.keys("*"))).flat(),
      async *pages() {
        for (let scans = r.nodes("master").map((node) => [node, "0"]); scans.length > 0; ) {
          const pages = await Promise.all(scans.map(([node, cursor]) => node.scan(cursor, "COUNT", COUNT)));
          scans = scans.map(([node], at) => [node, pages[at][0]]).filter(([, cursor]) => cursor !== "0");
          yield pages.flatMap(([, found]) => found);
        }
      },
      async oneSlot(one, other) {
        assert.deepEqual(await r.pipeline().mset(one, 1, other, 0).incr(one).exec(), [[null, "OK"], [null, 2]]);
        assert.deepEqual(await r.multi().incr(one).get(other).exec(), [[null, 3], [null, "0"]]);
        await r.watch(one);
        await r.incr(one);
        assert.equal(await r.multi().set(one, 0).exec(), null);
        assert.equal(await r.swap(one, other), "4");
        assert.deepEqual(await r.mget(one, other), ["4", "4"]);
        await assert.rejects(r.mset("a", 1, "b", 2), /CROSSSLOT/);
      },
    };
  },

  async "node-redis"() {
    // Without a limit, a command for a dead host waits for it to come back.
    const connect = () => require("redis").createCluster({ rootNodes: [{ socket: { host, port } }], commandOptions: { timeout: 2000 } }).on("error", () => {}).connect();
    let r = await connect();
    return {
      call: (...words) => r.sendCommand(words[1], false, words),
      // It has no call for this.
      refresh: async () => {
        r.destroy();
        r = await connect();
      },
      flush: () => r.flushDb(),
      dbsize: () => r.dbSize(),
      keys: () => r.keys("*"),
      pages: () => r.scanIterator({ COUNT }),
      async oneSlot(one, other) {
        assert.deepEqual(await r.multi().set(one, "1").incr(one).exec(), ["OK", 2]);
        assert.equal(await r.eval(SWAP, { keys: [one, other] }), "2");
        assert.deepEqual(await r.mGet([one, other]), ["2", "2"]);
      },
    };
  },

  async glide() {
    const { ClusterBatch, ClusterScanCursor, GlideClusterClient, Logger, Script } = require("@valkey/valkey-glide");
    // It would log to the output.
    Logger.init("off");
    const connect = () => GlideClusterClient.createClient({ addresses: [{ host, port }], requestTimeout: 5000 });
    let r = await connect();
    return {
      call: (...words) => r.customCommand(words),
      refresh: async () => {
        r.close();
        r = await connect();
      },
      flush: () => r.flushdb(),
      dbsize: () => r.dbsize(),
      keys: () => r.customCommand(["KEYS", "*"]),
      async *pages() {
        for (let cursor = new ClusterScanCursor(), found; !cursor.isFinished(); yield found) {
          [cursor, found] = await r.scan(cursor, { count: COUNT });
        }
      },
      async oneSlot(one, other) {
        assert.deepEqual(await r.exec(new ClusterBatch(true).set(one, "1").incr(one), true), ["OK", 2]);
        assert.equal(await r.invokeScript(new Script(SWAP), { keys: [one, other] }), "2");
        assert.deepEqual(await r.mget([one, other]), ["2", "2"]);
      },
    };
  },
};
const SWAP = "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[2], old) return old";

async function rest(pages) {
  const found = [];
  for await (const page of pages) {
    found.push(...page);
  }
  return found;
}

async function tests(r, tags) {
  // A former leader still serves its keys, so no MOVED has told the client who the primaries are now.
  await r.refresh();
  await r.flush();
  // A connection that has fetched an old map itself is refused once.
  assert.equal(await r.dbsize().catch((error) => (/other hosts have keys/.test(error.message) ? r.dbsize() : Promise.reject(error))), 0);
  await Promise.all(keys.map((key) => r.call("SET", key, key)));
  assert.deepEqual(await Promise.all(keys.map((key) => r.call("GET", key))), keys);
  assert.equal(await r.dbsize(), keys.length);
  assert.deepEqual([...new Set(await rest(r.pages()))].sort(), [...keys].sort());
  assert.deepEqual((await r.keys()).sort(), [...keys].sort());
  for (const tag of tags) {
    await r.oneSlot(`{${tag}}:one`, `{${tag}}:other`);
  }
  return "OK";
}

async function main() {
  const r = await libraries[library]();
  let pages;
  const own = {
    tests: (...tags) => tests(r, tags),
    scan: async () => {
      await r.refresh();
      pages = r.pages();
      return JSON.stringify((await pages.next()).value);
    },
    rest: () => rest(pages).then(JSON.stringify, (error) => JSON.stringify(String(error))),
  };
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...words] = line.split(" ");
    console.log(name in own ? await own[name](...words) : await r.call(name, ...words).catch((error) => String(error).split("\n")[0]));
  }
  process.exit(0);
}

main().catch((error) => {
  console.error(library, error);
  process.exit(1);
});
