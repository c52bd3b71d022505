"""redis_py.py SERVER [TEST…]: what ordinary programs do with redis-py, against three members on this machine."""

import contextlib
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

SERVER = sys.argv[1]


def reserved_port(port: int = 0) -> int:
    """Returns this port, or any, for a server. The socket stays open, so that the port is not given to anyone else."""
    one = socket.socket()
    one.bind(("127.0.0.1", port))
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port = one.getsockname()[1]
    one.detach()
    return port


@contextlib.contextmanager
def cluster():
    """Starts three members in memory and yields the ports for clients."""
    peers = ",".join(f"{id}=127.0.0.1:{reserved_port()}" for id in (1, 2, 3))
    members, ports = [], []
    try:
        for id in (1, 2, 3):
            address = peers.split(",")[id - 1].split("=")[1]
            command = [SERVER, "--id", str(id), "--peers", peers, "--peer-addr", address]
            command += ["--client-addr", "127.0.0.1:0", "--durability", "memory", "--allow-faults", "--log", "error"]
            members.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        for member in members:
            ready = member.stdout.readline()
            ports.append(int(re.search(r"client=127\.0\.0\.1:(\d+)", ready)[1]))
        yield ports
    finally:
        for member in members:
            member.terminate()
        for member in members:
            member.wait()


def client(port, retries=0, **options):
    """A client as programs make it, except that it repeats nothing unless it is told to."""
    return redis.Redis(port=port, retry=Retry(NoBackoff(), retries), decode_responses=True, protocol=3, **options)


def raises(kind, call):
    try:
        result = call()
    except kind as error:
        return str(error)
    raise AssertionError(f"no {kind.__name__}, but {result!r}")


def until(condition, seconds=10):
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, "in time"
        time.sleep(0.02)


def test_pipeline(ports):
    r = client(ports[0])
    pipe = r.pipeline()
    pipe.set("balance", 1).incr("balance").get("balance").strlen("balance").ttl("balance").mget("balance", "none")
    assert pipe.execute() == [True, 2, "2", 1, -1, ["2", None]]
    # As in Redis, a command that fails leaves the others alone, but one that does not exist discards all.
    pipe = r.pipeline().set("word", "a").incr("word").incr("balance")
    results = pipe.execute(raise_on_error=False)
    assert results[0] and isinstance(results[1], redis.ResponseError) and results[2] == 3, results
    pipe = r.pipeline().incr("balance").execute_command("LPUSH", "list", "x")
    assert "LPUSH" in raises(redis.ResponseError, pipe.execute).upper()
    assert r.get("balance") == "3"
    pipe = r.pipeline().setrange("balance", 0, "7").incr("balance").getex("balance", ex=100)
    assert pipe.execute() == [1, 8, "8"]
    assert r.pipeline(transaction=False).incr("balance").get("balance").execute() == [9, "9"]


def test_watch(ports):
    one, other = client(ports[0]), client(ports[1])
    one.set("watched", 1)
    with one.pipeline() as pipe:
        pipe.watch("watched")
        value = int(pipe.get("watched"))
        other.set("watched", 5)
        pipe.multi()
        pipe.set("watched", value + 1)
        raises(redis.WatchError, pipe.execute)
    assert one.get("watched") == "5"
    # Eight clients move money, through all members. None is lost.
    one.mset({"a": 100, "b": 100})

    def move(port):
        r = client(port)

        def transfer(pipe):
            a, b = int(pipe.get("a")), int(pipe.get("b"))
            pipe.multi()
            pipe.set("a", a - 1).set("b", b + 1)

        for _ in range(10):
            r.transaction(transfer, "a", "b")

    movers = [threading.Thread(target=move, args=(ports[n % 3],)) for n in range(8)]
    for mover in movers:
        mover.start()
    for mover in movers:
        mover.join()
    assert one.mget("a", "b") == ["20", "180"], one.mget("a", "b")


def test_lock(ports):
    one, other = client(ports[0]), client(ports[1])
    with one.lock("job", timeout=10) as lock:
        assert not other.lock("job", blocking=False).acquire()
        assert lock.extend(5) and lock.reacquire() and lock.owned()
        assert 9 < one.ttl("job") <= 10
    assert one.get("job") is None
    lock = one.lock("job", timeout=0.05)
    assert lock.acquire()
    until(lambda: one.get("job") is None)
    raises(redis.exceptions.LockNotOwnedError, lock.release)
    # Eight clients count under a lock, without any other protection.
    one.set("counted", 0)

    def count(port):
        r = client(port)
        for _ in range(5):
            with r.lock("counting", timeout=10, sleep=0.01):
                r.set("counted", int(r.get("counted")) + 1)

    counters = [threading.Thread(target=count, args=(ports[n % 3],)) for n in range(8)]
    for counter in counters:
        counter.start()
    for counter in counters:
        counter.join()
    assert one.get("counted") == "40", one.get("counted")


def test_lock_recipe(ports):
    """The recipe in the documentation, as it is written there: each owner has a higher number than the one before."""
    page = Path(__file__).parents[4].joinpath("docs/server/redis.md").read_text()
    recipe = page.split("```python\n")[1].split("```")[0]
    fences = []
    for port in ports * 2:
        names = {"r": client(port), "token": f"owner {port}"}
        exec(recipe, names)
        assert names["taken"] and names["r"].get("job") is None
        fences.append(names["fence"])
    assert fences == sorted(set(fences)), fences


def test_compare(ports):
    r = client(ports[2])
    r.set("owner", "me")
    assert r.execute_command("SET", "owner", "you", "IFEQ", "nobody") is None
    assert r.execute_command("DELEX", "owner", "IFEQ", "you") == 0
    assert r.execute_command("SET", "owner", "you", "IFEQ", "me")
    assert r.execute_command("DELEX", "owner", "IFEQ", "you") == 1
    assert r.get("owner") is None


def test_scripts(ports):
    r = client(ports[0])
    script = "local n = redis.call('INCRBY', KEYS[1], ARGV[1]) if n > 3 then redis.call('SET', KEYS[1], 0) end return n"
    limited = r.register_script(script)
    assert [limited(keys=["turns"], args=[2]) for _ in range(3)] == [2, 4, 2]
    assert r.eval("return {1, 'two', false, {ok = 'three'}, 4.9}", 0) == [1, "two", None, "three", 4]
    assert r.eval("return {KEYS[1], ARGV[1], #ARGV}", 1, "k", "x") == ["k", "x", 1]
    # A script that fails has no effect: its member alone has worked it out.
    raises(redis.ResponseError, lambda: r.eval("redis.call('SET', 'half', 1) error('no')", 0))
    assert r.get("half") is None
    for forbidden in ("io", "os.execute", "os.getenv", "package", "debug", "loadfile", "dofile", "load", "loadstring('\\27Lua')", "string.dump", "require"):
        assert r.eval(f"return not pcall(function() assert({forbidden}) end)", 0) == 1, forbidden
    began = time.monotonic()
    endless = "while true do pcall(function() while true do end end) end"
    assert "too long" in raises(redis.ResponseError, lambda: r.eval(endless, 0))
    assert "memory" in raises(redis.ResponseError, lambda: r.eval("return #('x'):rep(1e6):rep(1000)", 0))
    assert time.monotonic() - began < 2.5


def test_http(ports):
    for request in ("POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: x\r\n"):
        with socket.create_connection(("127.0.0.1", ports[0])) as browser:
            browser.sendall(f"{request}\r\nset http yes\r\n".encode())
            browser.settimeout(5)
            while browser.recv(1000):
                pass
    assert client(ports[0]).get("http") is None


def test_events(ports):
    """Clients learn of changes to keys, on any member, in both versions of the protocol."""
    r = client(ports[0])
    for port, protocol in ((ports[1], 2), (ports[2], 3)):
        listener = redis.Redis(port=port, decode_responses=True, protocol=protocol).pubsub()
        listener.subscribe("__keyspace@0__:seen")
        listener.psubscribe("__keyevent@0__:*")
        assert [listener.get_message(timeout=5)["type"] for _ in range(2)] == ["subscribe", "psubscribe"]
        r.set("seen", 1, px=50)
        messages = [listener.get_message(timeout=5) for _ in range(4)]
        told = [(message["channel"].partition(":")[2], message["data"]) for message in messages]
        assert told == [("seen", "set"), ("set", "seen"), ("seen", "expired"), ("expired", "seen")], told
        listener.close()
    assert "not offered" in raises(redis.ResponseError, lambda: r.publish("news", "x"))


def test_sentinel(ports):
    """A client with fixed addresses finds the leader."""
    found = Sentinel([("127.0.0.1", port) for port in ports]).master_for("mymaster", decode_responses=True)
    assert found.set("found", "yes") and found.info()["role"] == "master"


def repeated(call):
    """The result of a call that may be carried out twice, and is as long as the machine is too busy."""
    end = time.monotonic() + 30
    while True:
        try:
            return call()
        except redis.ResponseError as error:
            assert re.match("OVERLOADED|UNKNOWN|NOTLEADER", str(error)) and time.monotonic() < end, error
            time.sleep(0.1)


def test_large(ports):
    """Values of 8 MiB through all members at once; commands on 100,000 keys; and 30 MB each way before an answer is read."""
    value = "x" * (8 << 20)
    names = [f"large{port}" for port in ports]
    set_one = lambda port: repeated(lambda: client(port).set(f"large{port}", value))
    writers = [threading.Thread(target=set_one, args=(port,)) for port in ports]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    r = client(ports[0])
    assert repeated(lambda: r.mget(names)) == [value] * 3
    keys = names + [f"many{n}" for n in range(100_000)]
    repeated(lambda: r.mset(dict.fromkeys(keys[::100], 1)))
    assert repeated(lambda: r.mget(keys[3:])).count("1") == 1000
    repeated(lambda: r.delete(*keys))
    assert repeated(lambda: r.mget(keys[::100])).count(None) == 1001
    pipe = r.pipeline(transaction=False)
    for _ in range(30):
        pipe.set("piece", "x" * 1_000_000, get=True)
    answers = repeated(lambda: pipe.execute(raise_on_error=False))
    assert len(answers) == 30 and sum(len(answer or "") for answer in answers if isinstance(answer, str)) > 1_000_000
    assert "over the limit" in raises(redis.RedisError, lambda: r.set("larger", value + "x"))
    assert "over the limit" in raises(redis.RedisError, lambda: r.set("larger", value * 4))
    repeated(lambda: r.delete("piece"))


def test_ioredis(ports):
    subprocess.run(["node", Path(__file__).with_name("ioredis.js"), *map(str, ports)], check=True, timeout=30)


def test_transactions_are_strictly_serializable(ports):
    """Transactions over several keys while the leader is cut off again and again.

    Each one counts itself. So the counts give the only possible order: replayed in it, every transaction must have read what the ones
    before it wrote, and none may come before one that had ended when it began.
    """
    accounts = ["x", "y", "z"]
    client(ports[0]).mset(dict.fromkeys(accounts, 100) | {"version": 0})
    done, open_ended, finish = [], [], threading.Event()

    def work(port, step):
        r = client(port)
        while not finish.is_set():
            time.sleep(0.002)
            try:
                with r.pipeline() as pipe:
                    pipe.watch("version", *accounts)
                    before = [int(value) for value in pipe.mget("version", *accounts)]
                    after = before[:]
                    source, target = step % 3 + 1, (step + 1) % 3 + 1
                    after[source] -= step
                    after[target] += step
                    after[0] += 1
                    pipe.multi()
                    pipe.incr("version").mget(*accounts)
                    pipe.mset(dict(zip(accounts, after[1:])))
                    began = time.monotonic()
                    try:
                        result = pipe.execute()
                    except redis.WatchError:
                        continue
                    except redis.ConnectionError as error:
                        # Refused, and the connection closed.
                        assert "NOTLEADER" in str(error), error
                        continue
                    except redis.ResponseError as error:
                        if str(error).startswith("UNKNOWN"):
                            open_ended.append((before, after))
                        continue
                    assert [result[0] - 1, *map(int, result[1])] == before, (result, before)
                    done.append((began, time.monotonic(), before, after))
            except redis.RedisError:
                continue

    workers = [threading.Thread(target=work, args=(ports[n % 3], n + 1)) for n in range(6)]
    for worker in workers:
        worker.start()
    admins = [client(port) for port in ports]
    for _ in range(3):
        until(lambda: any(leads(one) for one in admins))
        leader = next(one for one in admins if leads(one))
        time.sleep(0.3)
        leader.execute_command("QUORATE", "FAULT", "*", "both", "cut")
        time.sleep(1.2)
        leader.execute_command("QUORATE", "FAULT", "*", "both", "clear")
    time.sleep(0.5)
    finish.set()
    for worker in workers:
        worker.join()

    state, latest_start = [0, 100, 100, 100], 0
    by_version = {before[0]: (began, ended, before, after) for began, ended, before, after in done}
    assert len(by_version) == len(done) > 50, len(done)
    for version in range(max(by_version) + 1):
        if version in by_version:
            began, ended, before, after = by_version[version]
            assert before == state, (before, state)
            assert ended >= latest_start, "it had ended before one began that comes before it"
            latest_start = max(latest_start, began)
        else:
            after = next((after for before, after in open_ended if before == state), None)
            assert after, f"nobody made version {version + 1}"
        state = after


def leads(admin):
    return admin.execute_command("QUORATE", "STATUS")["role"] == "leader"


def test_no_quorum(ports):
    """Runs last. Answers come before clients give up, and an isolated member sends its clients away."""
    r = [client(port) for port in ports]
    until(lambda: any(leads(one) for one in r))
    leader = next(n for n, one in enumerate(r) if leads(one))
    alone, others = r[leader], [one for n, one in enumerate(r) if n != leader]
    alone.set("count", 0)
    assert alone.get("count") == "0"
    alone.execute_command("QUORATE", "FAULT", "*", "both", "cut")
    began = time.monotonic()
    sure = raises(redis.RedisError, lambda: alone.incr("count"))
    assert time.monotonic() - began < 1.9, time.monotonic() - began
    assert sure.startswith(("UNKNOWN", "CLUSTERDOWN")) or "NOTLEADER" in sure, sure
    until(lambda: "2 s" in raises(redis.RedisError, lambda: alone.get("count")))
    began = time.monotonic()
    raises(redis.RedisError, lambda: alone.get("count"))
    assert time.monotonic() - began < 0.1, "refused at once"
    connection = alone.connection_pool.get_connection()
    connection.send_command("INCR", "count")
    raises(redis.ConnectionError, connection.read_response)
    assert alone.execute_command("QUORATE", "READ", "LOCAL", "GET", "count")
    assert others[0].incr("count") == 1
    alone.execute_command("QUORATE", "FAULT", "*", "both", "clear")
    until(lambda: alone.execute_command("QUORATE", "READ", "LOCAL", "GET", "count")["value"] == "1")


def main():
    with cluster() as ports:
        # Elections and first contacts take a moment, for which the first transaction waits.
        for port in ports:
            assert client(port).pipeline().set("ready", 1).execute() == [True]
        tests = [test for name, test in globals().items() if name.startswith("test_")]
        chosen = sys.argv[2:]
        for test in tests:
            if chosen and test.__name__ not in chosen:
                continue
            began = time.monotonic()
            test(ports)
            print(f"ok   {test.__name__} {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
