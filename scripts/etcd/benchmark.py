"""The loads of etcd's own `benchmark` tool, on Quorate and on etcd in turn."""

import base64
import re
import statistics
import subprocess
import sys

from etcd.clusters import Cluster, post

MANY, SOME = "--conns=30 --clients=300", "--conns=10 --clients=100"
KEYS = "--key-size=16 --key-space-size=100000"
# Each has as many requests as etcd serves in about two seconds on two cores.
LOADS = {
    "put, 1 client": (1200, f"put {KEYS} --val-size=256"),
    "put, 300 clients": (12_000, f"put {KEYS} --val-size=256 {MANY}"),
    "put of 8 KB, 100 clients": (4000, f"put {KEYS} --val-size=8192 {SOME}"),
    "transaction of 16 puts": (2500, f"txn-put {KEYS} --val-size=256 --txn-ops=16 {SOME}"),
    "get, 1 client": (3500, "range key"),
    "get, 300 clients": (22_000, f"range key {MANY}"),
    "serializable get, 300 clients": (28_000, f"range key --consistency=s {MANY}"),
    "lease renewals": (20_000, f"lease-keepalive {SOME}"),
    "transactions by STM": (2500, f"stm --keys=10000 --keys-per-txn=2 {SOME}"),
}


def rate(tool: str, nodes: Cluster, total: int, load: str) -> float:
    words = [tool, f"--endpoints={nodes.addresses()}", *load.split(), f"--total={total}"]
    run = subprocess.run(words, capture_output=True, text=True, check=False)
    found = re.search(r"Requests/sec:\s*([\d.]+)", run.stdout)
    if run.returncode or not found or "Error distribution" in run.stdout:
        sys.exit(f"{' '.join(words)} has failed:\n{run.stdout[-1000:]}{run.stderr[-1000:]}")
    return float(found[1])


def report_benchmark(tool: str, nodes: Cluster, reference: Cluster, only: str, rounds: int) -> None:
    sides, ratios = (nodes, reference), []
    for side in sides:
        post(f"http://{side.address(1)}/v3/kv/put", {"key": base64.b64encode(b"key").decode(), "value": base64.b64encode(bytes(256)).decode()})
    print(f"{f'requests a second, median of {rounds}':32} {'tested':>8} {'etcd':>8} {'ratio':>6}")
    for name, load in LOADS.items():
        if re.search(only, name):
            rates: dict[Cluster, list[float]] = {side: [] for side in sides}
            for turn in range(rounds):
                for side in sides[:: -1 if turn % 2 else 1]:
                    rates[side].append(rate(tool, side, *load))
            ours, theirs = map(statistics.median, rates.values())
            ratios.append(ours / theirs)
            print(f"{name:32} {ours:8.0f} {theirs:8.0f} {ratios[-1]:6.2f}", flush=True)
    print(f"the ratios' geometric mean is {statistics.geometric_mean(ratios):.2f}, and the least {min(ratios):.2f}")
