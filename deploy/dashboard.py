"""dashboard.py QUORATE_KV PROMETHEUS: starts four hosts on loopback with the command of kubernetes.yaml, and puts them under load.

The fourth must join by itself and get keys of database 0, each query of grafana.json must return data
from the compact form, and each metric of alerts.yaml must exist in the forms that should have it.
"""
import json
import math
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

import yaml

TIME_MAX = 90
PODS = 4
# These have a series only while a goal is not met, and with certificates.
RARE = {"quorate_cluster_log_unmet_goal", "quorate_cluster_catalog_unmet_goal", "quorate_cluster_findings",
        "quorate_certificate_expiry_timestamp_seconds"}


def reserved_address():
    """Returns an address for a server. The socket stays open, so that its port is not given to anyone else."""
    one = socket.socket()
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    one.bind(("127.0.0.1", 0))
    address = f"127.0.0.1:{one.getsockname()[1]}"
    one.detach()
    return address


def read(name):
    return pathlib.Path(__file__).with_name(name).read_text()


def queries():
    panels = [target["expr"] for panel in json.loads(read("grafana.json"))["panels"] for target in panel["targets"]]
    alerted = set(re.findall(r"quorate_\w+", read("alerts.yaml"))) - RARE
    spread = f'count(count by (instance) (quorate_shard_keys{{database="0",shard!="0"}} > 0)) == {PODS}'
    joined = f'count(quorate_cluster_host_heard{{host="{PODS}"}} == 1) == {PODS}'
    compact = [name for name in alerted if not name.startswith("quorate_shard_")]
    return panels + sorted(compact) + sorted(f"full_{name}" for name in alerted) + [spread, joined]


def arguments(pod, work, clients, peers, metrics):
    """Returns the arguments of a pod, with addresses on loopback in place of all its own."""
    (hosts,) = (it for it in yaml.safe_load_all(read("kubernetes.yaml")) if it["kind"] == "StatefulSet")
    (script,) = hosts["spec"]["template"]["spec"]["containers"][0]["args"]
    variables = {"HOSTNAME": f"quorate-{pod}", "NAMESPACE": "default", "ZONE": ["a", "b", "c", ""][pod]}
    line = subprocess.check_output(["sh", "-c", script.replace("exec quorate-kv", "echo")], env=variables, text=True)
    line = re.sub(r"quorate-(\d+)\.quorate:18001", lambda name: peers[int(name[1])], line)
    for old, new in ((f"quorate-{pod}.quorate.default.svc:17001", clients[pod]), ("0.0.0.0:17001", clients[pod]),
                     ("0.0.0.0:18001", peers[pod]), ("0.0.0.0:19001", metrics[pod]), ("/data/member", f"{work}/{pod}")):
        line = line.replace(old, new)
    if set(re.findall(r"([\w.-]+):\d+", line)) != {"127.0.0.1"}:
        sys.exit(f"an address is not on loopback: {line}")
    return line.split()


def write(address):
    """Writes enough for a shard on each pod. A member that has no leader yet refuses them."""
    host, port = address.split(":")
    with socket.create_connection((host, port), timeout=5) as client:
        client.sendall(b"".join(b"SETRANGE %d 100000 v\r\n" % key for key in range(80)) + b"QUIT\r\n")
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
    clients, peers, metrics, (prometheus,) = ([reserved_address() for _ in range(count)] for count in (PODS, PODS, PODS, 1))
    log = open(f"{work}/log", "w")

    def start(*words):
        started.append(subprocess.Popen(words, stdout=log, stderr=log))

    for pod in range(PODS):
        start(server, *arguments(pod, work, clients, peers, metrics))
    (compact,) = yaml.safe_load(read("prometheus.yaml"))["scrape_configs"]
    compact["static_configs"] = [{"targets": metrics}]
    # The full form gets other names, so that it answers no query of the dashboard.
    rename = {"source_labels": ["__name__"], "target_label": "__name__", "replacement": "full_$1"}
    full = {**compact, "job_name": "full", "params": {}, "metric_relabel_configs": [rename]}
    config = {"global": {"scrape_interval": "1s"}, "scrape_configs": [compact, full]}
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
