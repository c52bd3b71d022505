"""dashboard.py QUORATE_KV PROMETHEUS: runs each query of grafana.json on three members under load. Each must return data."""
import json
import math
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

TIME_MAX = 40


def reserved_address():
    """Returns an address for a server. The socket stays open, so that its port is not given to anyone else."""
    one = socket.socket()
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    one.bind(("127.0.0.1", 0))
    address = f"127.0.0.1:{one.getsockname()[1]}"
    one.detach()
    return address


def queries():
    dashboard = json.loads(pathlib.Path(__file__).with_name("grafana.json").read_text())
    return [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]


def write(address):
    """Sends a few writes. A member that has no leader yet refuses them."""
    host, port = address.split(":")
    with socket.create_connection((host, port), timeout=5) as client:
        client.sendall(b"SET a 1\r\n" * 20 + b"QUIT\r\n")
        while client.recv(4096):
            pass


def has_data(prometheus, query):
    """Returns True if the query has a result that is a number."""
    query = urllib.parse.urlencode({"query": query})
    try:
        with urllib.request.urlopen(f"http://{prometheus}/api/v1/query?{query}", timeout=5) as answer:
            result = json.load(answer)["data"]["result"]
    except urllib.error.HTTPError as error:
        if error.code == 503:
            return False  # It is starting.
        sys.exit(f"{query}: {error.read().decode()}")
    except OSError:
        return False  # It does not listen yet.
    return any(not math.isnan(float(series["value"][1])) for series in result)


def main(server, program, work, started):
    clients, peers, metrics, (prometheus,) = ([reserved_address() for _ in range(count)] for count in (3, 3, 3, 1))
    members = ",".join(f"{number}={address}" for number, address in enumerate(peers, 1))
    log = open(f"{work}/log", "w")

    def start(*words):
        started.append(subprocess.Popen(words, stdout=log, stderr=log))

    for number in range(3):
        start(server, "--id", str(number + 1), "--data", f"{work}/{number}", "--peers", members, "--peer-addr", peers[number],
              "--client-addr", clients[number], "--metrics-addr", metrics[number])
    config = {"global": {"scrape_interval": "1s"}, "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": metrics}]}]}
    pathlib.Path(f"{work}/prometheus.yml").write_text(json.dumps(config))
    start(program, f"--config.file={work}/prometheus.yml", f"--storage.tsdb.path={work}/tsdb", f"--web.listen-address={prometheus}")
    empty, until = queries(), time.monotonic() + TIME_MAX
    while empty:
        if time.monotonic() > until:
            sys.exit("no data for:\n" + "\n".join(empty) + "\n" + pathlib.Path(log.name).read_text()[-2000:])
        time.sleep(0.5)
        for address in clients:
            try:
                write(address)
            except OSError:
                pass  # It has not started yet.
        empty = [query for query in empty if not has_data(prometheus, query)]
    print(f"dashboard: {len(queries())} queries return data")


with tempfile.TemporaryDirectory() as directory:
    processes = []
    try:
        main(*sys.argv[1:], directory, processes)
    finally:
        for process in processes:
            process.kill()
            process.wait()
