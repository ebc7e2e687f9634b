#!/usr/bin/env python3
"""How fast three nodes with default settings are loaded with many keys, and how fast they then read and write.

For each size a new cluster is loaded through one address, by 16 clients with pipelines of 128 and values of 128 bytes.
After a pause, 64 clients use it in turns with a cluster of the smallest size; the ratios are of the medians of the rounds.
Memory is the peak of the node that has used most. Prints the table of docs/performance.md.
"""

import argparse
import json
import pathlib
import re
import statistics
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))

import report
from bench.harness import cluster
from nodes import Nodes
from placement import wait_for_stable_leaders
from reference import unwind_on_signals


def run_kvload(kvload: str, nodes: Nodes, keys: int, flags: str) -> float:
    """Returns the operations per second. Exits after any error or miss."""
    target = f"--proto=resp --endpoints=127.0.0.1:{nodes.port(1)} --no-cluster-slots --keys={keys} --seed={time.time_ns()}"
    result = json.loads(subprocess.check_output([kvload, "--json", *target.split(), *flags.split()]))
    if result["errors"] or result["misses"]:
        sys.exit(f"{keys:,} keys, {flags}: {result['misses']} misses, errors: {result['error_texts']}")
    return float(result["ops_per_s"])


def load(given: argparse.Namespace, nodes: Nodes, keys: int) -> str:
    wait_for_stable_leaders(given.binary, nodes)
    return report.rate(run_kvload(given.kvload, nodes, keys, "--op=load --clients=16 --pipeline=128 --op-timeout-ms=60000"))


def cold_reads(nodes: Nodes) -> float:
    pages = "".join(nodes.page(number, "metrics") for number in nodes.numbers)
    return sum(map(float, re.findall(r"^quorate_engine_cold_reads_total (.+)", pages, re.MULTILINE)))


def compare(given: argparse.Namespace, operation: str, large: tuple[Nodes, int], small: tuple[Nodes, int]) -> str:
    """Takes two clusters with their numbers of keys. Returns the ratio of their rates."""
    flags = f"--op={operation} --clients=64 --warmup=0.5 --seconds={given.seconds}"
    cold_before = cold_reads(large[0])
    turns = [[run_kvload(given.kvload, *one, flags) for one in (large, small)] for _ in range(given.rounds)]
    many, few = map(statistics.median, zip(*turns, strict=True))
    # The ratio depends on how much the kernel has kept in its page cache, which this count shows.
    cold = cold_reads(large[0]) - cold_before
    print(f"{large[1]:,} keys, {operation}: {many:,.0f} and {few:,.0f} a second, {cold:,.0f} cold reads", file=sys.stderr)
    return f"{many / few:.2f}x"


def peak_memory(nodes: Nodes) -> str:
    statuses = "".join(pathlib.Path(f"/proc/{process.pid}/status").read_text() for process in nodes.processes.values())
    kibibytes = max(map(int, re.findall(r"VmHWM:\s*(\d+)", statuses)))
    return f"{kibibytes >> 10:,} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("kvload")
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 4_000_000, 8_000_000], help="the sizes (100000 4000000 8000000)")
    parser.add_argument("--pause", type=float, default=20, help="seconds between loading and the first round (20)")
    parser.add_argument("--rounds", type=int, default=3, help="of GET and of SET (3)")
    parser.add_argument("--seconds", type=float, default=2, help="of a round (2)")
    given = parser.parse_args()
    fewest, *sizes = sorted(given.keys)

    unwind_on_signals()
    with cluster(given.binary) as small:
        rows = [(f"{fewest:,}", load(given, small, fewest), "1x", "1x", peak_memory(small))]
        for keys in sizes:
            with cluster(given.binary) as large:
                loaded = load(given, large, keys)
                time.sleep(given.pause)
                gets, sets = [compare(given, operation, (large, keys), (small, fewest)) for operation in ("get", "put")]
                rows.append((f"{keys:,}", loaded, gets, sets, peak_memory(large)))
    report.print_heading("keys", "loaded per second", "GET", "SET", "memory")
    for row in rows:
        report.print_row(*row)


if __name__ == "__main__":
    main()
