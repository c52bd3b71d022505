"""shards.py SERVER [LIBRARY…]: redis-cli -c, the cluster client of redis-py and those of cluster.js against four shards, across a split, a move and a kill."""

import contextlib
import itertools
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from redis.cluster import LoadBalancingStrategy, RedisCluster
from redis_py import SERVER, client, raises, reserved_port, until

# With three copies on five hosts, each host has to redirect some keys.
HOSTS = range(1, 6)
PORT_OFFSET = 101
KEYS = [f"key{n}" for n in range(100)]
# One for each shard, also after the last has been split.
TAGS = ["b", "c", "d", "0", "a"]


class Hosts:
    """Three voters and two hosts that join them. Host 1 is never killed."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        data = stack.enter_context(tempfile.TemporaryDirectory())
        peers = {id: f"127.0.0.1:{reserved_port()}" for id in HOSTS}
        voters = ",".join(f"{id}={peers[id]}" for id in (1, 2, 3))
        self.ports = {id: port_with_neighbour() for id in HOSTS}
        self.processes = {}
        for id in HOSTS:
            command = [SERVER, "--id", str(id), "--peers" if id <= 3 else "--join", voters, "--peer-addr", peers[id]]
            command += ["--client-addr", f"127.0.0.1:{self.ports[id]}", "--data", f"{data}/{id}", "--log", "error"]
            self.processes[id] = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(self.processes[id].kill)
        for process in self.processes.values():
            assert process.stdout.readline().startswith("ready")
        self.admin = client(self.ports[1])
        assert self.admin.pipeline().set("ready", 1).delete("ready").execute() == [True, 1]
        for id in HOSTS[3:]:
            self.quorate(f"ADD {id} {peers[id]}")
            until(lambda id=id: client(self.ports[id]).execute_command("QUORATE", "STATUS")["leader"] != "none")

    def quorate(self, words: str) -> Any:
        return self.admin.execute_command("QUORATE", *words.split())

    def change(self, order: str) -> None:
        """Gives an order, and waits until its changes are done and all hosts send clients to the leaders."""
        self.quorate(order)
        until(lambda: all(change["state"] in ("done", "undone") for change in self.quorate("CHANGES")), 30)
        assert all(change["state"] == "done" for change in self.quorate("CHANGES")), self.quorate("CHANGES")
        until(self.agree)

    def shards(self) -> list[dict[str, str]]:
        return [shard for shard in self.quorate("SHARDS") if shard["database"] == "0"]

    def agree(self) -> bool:
        """Returns whether each shard has a leader that runs, and all hosts that run know the same."""
        shards = self.quorate("SHARDS")
        if any(shard["leader"] not in map(str, self.ports) for shard in shards):
            return False
        return all(client(port).execute_command("QUORATE", "SHARDS") == shards for port in self.ports.values())

    def have_noticed_the_dead(self) -> bool:
        """Returns whether each host that runs marks the others as failed. Until then, its map names them as replicas."""
        dead = len(HOSTS) - len(self.ports)
        return all(cli(port, "cluster", "nodes").count("disconnected") == dead for port in self.ports.values())

    def first_shard(self) -> dict[str, str]:
        return next(shard for shard in self.shards() if shard["slots"].startswith("0-"))

    def fail_over(self) -> None:
        """Lets another host lead a shard. The former leader goes on as a follower."""
        shard = self.first_shard()
        heir = followers(shard)[0]
        client(self.ports[int(shard["leader"])]).execute_command("QUORATE", "SHARD", shard["shard"], "TRANSFER", heir)
        until(lambda: self.first_shard()["leader"] == heir and self.agree())

    def kill_a_leader(self) -> None:
        id = next(int(shard["leader"]) for shard in self.shards() if shard["leader"] != "1")
        self.processes[id].kill()
        del self.ports[id]
        until(self.agree)


def followers(shard: dict[str, str]) -> list[str]:
    return [id for id in shard["hosts"].split(",") if id != shard["leader"]]


def strangers(shard: dict[str, str]) -> str:
    """Returns the hosts that do not have a shard."""
    return " ".join(str(id) for id in HOSTS if str(id) not in shard["hosts"].split(","))


def port_with_neighbour() -> int:
    while True:
        with contextlib.suppress(OSError, OverflowError):
            return reserved_port(reserved_port() + PORT_OFFSET) - PORT_OFFSET


def cli(port: int, *words: str) -> str:
    command = ["redis-cli", "-c", "-p", str(port), *words]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=30, check=False).stdout.strip()


def javascript(stack: contextlib.ExitStack, library: str, port: int) -> Callable[..., str]:
    """Starts a client of cluster.js, and returns a function that gives it a line."""
    command = ["node", Path(__file__).with_name("cluster.js"), library, str(port)]
    node = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(node.kill)

    def ask(*words: str) -> str:
        print(*words, file=node.stdin, flush=True)
        return node.stdout.readline().strip()

    return ask


def python(r: RedisCluster) -> Callable[..., str]:
    """Returns a function that takes the same lines, except `tests`."""
    scan: Iterator[str] = iter([])

    def ask(*words: str) -> str:
        nonlocal scan
        try:
            if words == ("scan",):
                r.nodes_manager.initialize()
                scan = r.scan_iter(count=7)
                return json.dumps([next(scan)])
            answer = json.dumps(list(scan)) if words == ("rest",) else r.execute_command(*words)
        # `scan_iter` raises KeyError for a primary that has left the map.
        except (redis.RedisError, redis.exceptions.RedisClusterException, KeyError) as error:
            return json.dumps(repr(error))
        return "OK" if answer is True else answer

    return ask


def check_keys(r: RedisCluster) -> None:
    def flush() -> bool:
        # A former leader still serves its keys, so no MOVED has told the client who the primaries are now.
        r.nodes_manager.initialize()
        try:
            return bool(r.flushdb()) and r.dbsize(target_nodes=r.PRIMARIES) == 0
        except redis.exceptions.ClusterDownError:
            # A connection that has fetched an old map itself is refused once.
            return False

    until(flush)
    pipe = r.pipeline()
    for key in KEYS:
        pipe.set(key, 1).incr(key).get(key)
    assert pipe.execute() == [True, 2, "2"] * len(KEYS)
    assert r.mget_nonatomic(KEYS) == ["2"] * len(KEYS)
    assert {r.get_node_from_key(key).name for key in KEYS} == {node.name for node in r.get_primaries()}
    assert r.cluster_keyslot("{user}:name") == r.keyslot("user")
    assert r.dbsize(target_nodes=r.PRIMARIES) == len(KEYS)
    assert sorted(set(r.scan_iter(count=7))) == sorted(r.keys(target_nodes=r.PRIMARIES)) == sorted(KEYS)
    assert r.delete(*KEYS[:50]) == r.exists(*KEYS) == 50
    assert r.mset({"{user}:name": "Ada", "{user}:town": "London"})
    assert r.mget("{user}:name", "{user}:town") == ["Ada", "London"]
    # The cluster client would not send this.
    plain = r.get_node_from_key("a").redis_connection
    raises(redis.exceptions.ClusterCrossSlotError, lambda: plain.mset({"a": 1, "b": 2}))
    assert r.exists("a", "b") == 0


def check_transactions(r: RedisCluster) -> None:
    swap = r.register_script("local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[2], old) return old")
    for tag in TAGS:
        one, other = f"{{{tag}}}:one", f"{{{tag}}}:other"
        assert r.pipeline(transaction=True).set(one, 1).incr(one).set(other, 0).execute() == ["OK", 2, "OK"]
        with r.pipeline(transaction=True) as pipe:
            pipe.watch(one)
            r.incr(one)
            pipe.multi()
            pipe.set(one, 0)
            raises(redis.WatchError, pipe.execute)
        assert r.transaction(lambda pipe, other=other: (pipe.multi(), pipe.incr(other)), one) == [1]
        assert swap(keys=[one, other]) == r.get(other) == "3"
        with r.lock(tag + ":lock", timeout=10) as lock:
            assert not r.lock(tag + ":lock", blocking=False).acquire() and lock.extend(5)
        assert r.get(tag + ":lock") is None


def check_cli(port: int) -> None:
    for key in TAGS:
        assert cli(port, "set", key, key) == "OK" and cli(port, "get", key) == key
    assert cli(port, "mset", "{a}1", "1", "{a}2", "2") == "OK"
    assert cli(port, "mget", "a", "b").startswith("CROSSSLOT")
    assert "cluster_state:ok" in cli(port, "cluster", "info")
    report = cli(port, "--cluster", "check", f"127.0.0.1:{port}")
    assert "All 16384 slots covered" in report, report


def check_data_set_on_its_port(hosts: Hosts, first: RedisCluster) -> None:
    hosts.quorate(f"DATABASE 1 CREATE paxos SHARDS 4 PORT-OFFSET {PORT_OFFSET}")
    until(hosts.agree)
    port = hosts.ports[1] + PORT_OFFSET
    first.set("key0", "of database 0")
    until(lambda: all(cli(other + PORT_OFFSET, "ping") == "PONG" for other in hosts.ports.values()))
    check_keys(RedisCluster("127.0.0.1", port, decode_responses=True))
    check_cli(port)
    assert first.get("key0") == "of database 0"


class Writer:
    """Writes new keys through one client until it is stopped."""

    def __init__(self, name: str, ask: Callable[..., str]) -> None:
        self.name, self.ask, self.stops = name, ask, False
        self.acknowledged: list[str] = []
        self.errors: list[str] = []

    def run(self) -> None:
        for key in (f"{self.name}:{n}" for n in itertools.count()):
            if self.stops:
                return
            if (answer := self.ask("SET", key, key)) == "OK":
                self.acknowledged.append(key)
            else:
                self.errors.append(answer)
            # At full speed, the clients would take the processors from the hosts.
            time.sleep(0.01)


def write_more(writers: list[Writer], count: int) -> None:
    enough = {writer: len(writer.acknowledged) + count for writer in writers}
    until(lambda: all(len(writer.acknowledged) >= enough[writer] for writer in writers), 30)


def write_across(event: Callable[[], None], writers: list[Writer]) -> None:
    with ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(writer.run) for writer in writers]
        try:
            write_more(writers, 1)
            event()
            # So many that each shard is likely to get one from each client.
            write_more(writers, 25)
        finally:
            for writer in writers:
                writer.stops = True
    for one in running:
        one.result()


@contextlib.contextmanager
def scans(clients: dict[str, Callable[..., str]], wanted: list[str], may_fail: bool) -> Iterator[None]:
    """Begins a scan with each client, and finishes it after the body. It must find all keys, or fail so that a new one does."""
    first = {name: json.loads(ask("scan")) for name, ask in clients.items()}
    yield
    for name, ask in clients.items():
        found, rest = first[name], json.loads(ask("rest"))
        if isinstance(rest, str):
            # The scan of valkey-glide follows the map by itself.
            assert may_fail and name != "glide", (name, rest)
            print(f"     {name} begins again after {rest[:90]}")
            found, rest = json.loads(ask("scan")), json.loads(ask("rest"))
        assert isinstance(rest, list) and not set(wanted) - set(found + rest), (name, len(set(found + rest)))


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"ok   {name} {time.monotonic() - began:.1f} s", flush=True)


def main(stack: contextlib.ExitStack) -> None:
    with step("four shards"):
        hosts = Hosts(stack)
        hosts.quorate("DATABASE 0 CLUSTER")
        for slot in (12288, 8192, 4096):
            hosts.change(f"SHARD 0 SPLIT {slot}")
        hosts.change("REBALANCE")
        assert len({shard["leader"] for shard in hosts.shards()}) == 4, hosts.shards()
    # These clients live through all that follows, with their maps of the slots.
    port = hosts.ports[1]
    resp2 = RedisCluster("127.0.0.1", port, decode_responses=True, protocol=2)
    resp3 = RedisCluster("127.0.0.1", port, decode_responses=True, protocol=3)
    others = {library: javascript(stack, library, port) for library in sys.argv[2:]}
    libraries = {"resp2": python(resp2), "resp3": python(resp3), **others}
    clients = {**libraries, "cli": lambda *words: cli(port, *words)}

    def check_all() -> None:
        for r in (resp2, resp3):
            check_keys(r)
            check_transactions(r)
        for name, ask in others.items():
            assert ask("tests", *TAGS) == "OK", name
        check_cli(port)
        for nodes in (cli(other, "cluster", "nodes") for other in hosts.ports.values()):
            assert nodes.count("myself") == 1 and len(nodes.splitlines()) == len(HOSTS), nodes

    def split_and_move() -> None:
        shard = hosts.shards()[-1]
        hosts.change(f"SHARD {shard['shard']} SPLIT")
        hosts.change(f"SHARD {hosts.shards()[-1]['shard']} HOSTS {strangers(shard)} {shard['leader']}")

    def move_from_the_primary() -> None:
        # Some clients scan one primary after the other, and are at this one now.
        shard = hosts.first_shard()
        hosts.change(f"SHARD {shard['shard']} HOSTS {strangers(shard)} {followers(shard)[0]}")

    with step("cluster clients"):
        check_all()
    with step("a data set on its own port"):
        check_data_set_on_its_port(hosts, resp2)
    assert resp2.mset_nonatomic(dict.fromkeys(KEYS, 1))
    for event, may_fail in ((hosts.fail_over, False), (move_from_the_primary, True)):
        with step(f"scans across {event.__name__}"), scans(libraries, KEYS, may_fail):
            event()
    writers = []
    for event in (split_and_move, hosts.kill_a_leader):
        with step(f"writes and scans across {event.__name__}"), scans(libraries, KEYS, event != split_and_move):
            new = [Writer(f"{event.__name__}:{name}", ask) for name, ask in clients.items()]
            write_across(event, new)
            # Only the writes that were under way at a kill may fail.
            assert event != split_and_move or not any(writer.errors for writer in new), [writer.errors for writer in new]
            writers += new
    written = [key for writer in writers for key in writer.acknowledged]
    with step(f"{len(written)} acknowledged writes are there, {sum(len(writer.errors) for writer in writers)} failed"):
        # This client also reads at replicas, and gives up at one that refuses its connection.
        until(hosts.have_noticed_the_dead)
        spread = RedisCluster("127.0.0.1", port, decode_responses=True, load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN)
        assert resp2.mget_nonatomic(written) == spread.mget_nonatomic(written) == written
        for writer in writers:
            assert all(writer.ask("GET", key) == key for key in writer.acknowledged[-5:]), writer.name
    with step("cluster clients while a host is down"):
        check_all()


with contextlib.ExitStack() as cleanup:
    main(cleanup)
