#!/usr/bin/env python3
"""Counters over HTTP: three hosts of Quorate beside three nodes of Restate, in alternating rounds.

Both have eight partitions, sync two disks before they answer, and get the same calls: 256 bytes to
one of 100,000 keys. Restate runs its handler in a further process on Node.js. The processor time
leaves that process out, but the rate cannot. benches/README.md has the commands.
"""

import argparse
import contextlib
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

IDS = (1, 2, 3)
KEYS = 100_000
CONNECTIONS = 256
SEEDS = [f"127.0.0.1:{7000 + id}" for id in IDS]
APIS = [f"127.0.0.1:{8000 + id}" for id in IDS]
ADMINS = [f"127.0.0.1:{9000 + id}" for id in IDS]
HANDLER_PORT = 9080
PATHS = {"quorate": "/objects/counters/{}", "restate": "/counters/{}/add"}

Options = argparse.Namespace
Servers = list[subprocess.Popen[bytes]]
Figures = dict[str, float]


def enter_own_network() -> None:
    """Runs this script again with only loopback. No port is taken there, and Restate's look for a
    newer release reaches nobody."""
    if "QUORATE_BENCH_ALONE" not in os.environ:
        os.environ["QUORATE_BENCH_ALONE"] = "1"
        flags = ["--net"] if os.getuid() == 0 else ["--net", "--map-root-user"]
        os.execvp("unshare", ["unshare", *flags, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def running(*line: object, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([str(word) for word in line], **options) as process:
        try:
            yield process
        finally:
            process.kill()


def post_once_ready(url: str, value: object) -> None:
    request = urllib.request.Request(
        url, json.dumps(value).encode(), {"Content-Type": "application/json"}
    )
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + 120
    while True:
        try:
            opener.open(request, timeout=40).read()
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def start_quorate(options: Options, folder: Path, stack: contextlib.ExitStack) -> Servers:
    seeds = ",".join(SEEDS)
    return [
        stack.enter_context(running(options.program, "host", id, folder / str(id), api, seeds))
        for id, api in zip(IDS, APIS)
    ]


def start_restate(options: Options, folder: Path, stack: contextlib.ExitStack) -> Servers:
    modules = options.restate.resolve() / "node_modules"
    (program,) = modules.glob("@restatedev/restate-server-*/bin/restate-server")
    servers = []
    for id, seed, api, admin in zip(IDS, SEEDS, APIS, ADMINS):
        settings = {
            "node-name": f"node{id}",
            "base-dir": str(folder / str(id)),
            "auto-provision": id == 1,
            "default-num-partitions": 8,
            "default-replication": 2,
            "disable-telemetry": True,
            "log-filter": "restate=error",
            "listen-mode": "tcp",
            "bind-address": seed,
            "advertised-address": f"http://{seed}",
            "metadata-client.addresses": [f"http://{seed}" for seed in SEEDS],
            "admin.bind-address": admin,
            "ingress.bind-address": api,
        }
        file = folder / f"{id}.toml"
        file.write_text("".join(f"{key} = {json.dumps(settings[key])}\n" for key in settings))
        server = running(
            program, "--no-logo", "-c", file, stdout=sys.stderr, env={"DO_NOT_TRACK": "true"}
        )
        servers.append(stack.enter_context(server))
    variables = os.environ | {"NODE_PATH": str(modules), "RESTATE_LOGGING": "ERROR"}
    handler = Path(__file__).with_name("handler.js")
    stack.enter_context(running("node", handler, HANDLER_PORT, env=variables))
    post_once_ready(f"http://{ADMINS[0]}/deployments", {"uri": f"http://127.0.0.1:{HANDLER_PORT}"})
    return servers


def processor_seconds(servers: Servers) -> float:
    stats = (Path(f"/proc/{server.pid}/stat").read_text() for server in servers)
    fields = (stat.rpartition(")")[2].split() for stat in stats)
    return sum(int(field[11]) + int(field[12]) for field in fields) / os.sysconf("SC_CLK_TCK")


def mebibytes(servers: Servers) -> float:
    pages = (int(Path(f"/proc/{server.pid}/statm").read_text().split()[1]) for server in servers)
    return statistics.mean(pages) * resource.getpagesize() / 2**20


def call(
    options: Options,
    system: str,
    servers: Servers,
    mode: str = "plain",
    connections: int = CONNECTIONS,
) -> Figures:
    line = ["call", ",".join(APIS), PATHS[system], mode, connections, options.seconds, KEYS]
    before = processor_seconds(servers)
    output = subprocess.check_output(
        [options.program, *map(str, line)], timeout=options.seconds + 120
    )
    figures: Figures = json.loads(output)
    return figures | {"cpu": (processor_seconds(servers) - before) / figures["calls"] * 1e6}


def measure_streams(options: Options, servers: Servers, rate_before: float) -> Figures:
    """Measures between two runs without streams, so that a drift of the machine cancels out."""
    line = [options.program, "watch", ",".join(APIS), options.streams]
    with running(*line, stdout=subprocess.PIPE) as watcher:
        assert watcher.stdout is not None
        watcher.stdout.readline()
        rate = call(options, "quorate", servers)["rate"]
        memory = mebibytes(servers)
        if watcher.poll() is not None:
            sys.exit("the streams have not stayed open")
    # The hosts close their ends meanwhile.
    call(options, "quorate", servers, connections=1)
    without = statistics.mean([rate_before, call(options, "quorate", servers)["rate"]])
    name = f"{options.streams} open streams"
    return {
        f"{name}: calls a second": rate,
        f"{name}: percent of the rate without": 100 * rate / without,
        f"{name}: memory of a server, MiB": memory,
    }


def measure(options: Options, system: str) -> Figures:
    with contextlib.ExitStack() as stack:
        parent = os.environ.get("QUORATE_BENCH_DIR")
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        start = start_quorate if system == "quorate" else start_restate
        servers = start(options, folder, stack)
        # So many keys reach each partition through each server.
        for key in range(96):
            post_once_ready(f"http://{APIS[key % 3]}{PATHS[system].format(f'first{key}')}", "")
        call(options, system, servers)
        lone = call(options, system, servers, connections=1)
        plain = call(options, system, servers)
        figures = {"1 connection: p50, ms": lone["p50"]}
        figures["memory of a server, MiB"] = mebibytes(servers)
        streams = {}
        if system == "quorate" and options.streams:
            streams = measure_streams(options, servers, plain["rate"])
        idempotent = call(options, system, servers, "idempotent")
        for name, run in {"plain": plain, "idempotency keys": idempotent}.items():
            figures[f"{name}: calls a second"] = run["rate"]
            figures[f"{name}: p99, ms"] = run["p99"]
            figures[f"{name}: servers' processor time a call, µs"] = run["cpu"]
        return figures | streams


def print_table(ours: list[Figures], theirs: list[Figures]) -> None:
    """Prints medians, and the ratio of Quorate to Restate with its range over the rounds."""
    print("| figure | Quorate | Restate | ratio |\n|---|---:|---:|---:|")
    for name in ours[0]:
        own = [figures[name] for figures in ours]
        other = [figures[name] for figures in theirs if name in figures]
        cells = [name, f"{statistics.median(own):,.1f}", "", ""]
        if other:
            ratios = [mine / rival for mine, rival in zip(own, other)]
            cells[2] = f"{statistics.median(other):,.1f}"
            cells[3] = f"{statistics.median(ratios):.3g} ({min(ratios):.3g} to {max(ratios):.3g})"
        print(f"| {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a build of the program `counters`")
    parser.add_argument("--restate", type=Path, help="folder with Restate's npm packages")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8, help="time of each load")
    parser.add_argument("--streams", type=int, default=10_000)
    options = parser.parse_args()
    options.program = options.program.resolve()
    enter_own_network()
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    results: dict[str, list[Figures]] = {"quorate": [], "restate": []}
    systems = list(results) if options.restate else ["quorate"]
    for _ in range(options.rounds):
        for system in systems:
            results[system].append(measure(options, system))
            print(system, json.dumps(results[system][-1], ensure_ascii=False), file=sys.stderr)
        systems.reverse()
    print_table(results["quorate"], results["restate"])


if __name__ == "__main__":
    main()
