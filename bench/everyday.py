#!/usr/bin/env python3
"""Throughput of everyday commands as an application sees it that knows one address, compared with Valkey.

Three nodes run with default settings, and one Valkey syncs before it answers. redis-benchmark loads them in turns, by 50
connections to the first node, in database 0 and without hash tags. Rates are medians of the rounds. CPU time is that of all
of a server's processes during the rounds, for each command. Prints the table of docs/performance.md.
"""

import argparse
import contextlib
import csv
import os
import pathlib
import statistics
import subprocess
import sys
from typing import NamedTuple

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))

import report
from bench.harness import cluster, durable_redis, processor_seconds
from nodes import free_base
from placement import wait_for_stable_leaders
from reference import unwind_on_signals
from workloads import KEYS, WORKLOADS, Workload


class Server(NamedTuple):
    name: str
    port: int
    processes: list[subprocess.Popen[bytes]]


class Result(NamedTuple):
    per_second: float
    cpu_us: float


def start_quorate(stack: contextlib.ExitStack, name: str, binary: str) -> Server:
    nodes = stack.enter_context(cluster(binary))
    # A workload on a single key is faster if the first node leads it, so two runs compare only if these agree.
    leaders = [shard.leader for shard in wait_for_stable_leaders(binary, nodes) if shard.slots]
    print(f"{name}: the shards are led by the nodes", *leaders, file=sys.stderr)
    return Server(name, nodes.port(1), list(nodes.processes.values()))


def start_peer(stack: contextlib.ExitStack, program: str) -> Server:
    name = subprocess.check_output([program, "--version"], text=True).split()[0]
    # durable_redis runs the program that this variable names.
    os.environ["QUORATE_REDIS_8"] = program
    peer = stack.enter_context(durable_redis(free_base(1)))
    return Server(name, peer.port, [peer.process])


def run_round(server: Server, workload: Workload) -> Result:
    flags = f"-h 127.0.0.1 -p {server.port} -c 50 -n {workload.requests} -P {workload.pipeline} -r {KEYS} --csv"
    cpu_before = sum(map(processor_seconds, server.processes))
    ran = subprocess.run(["redis-benchmark", *flags.split(), *workload.command], capture_output=True, text=True, timeout=300, check=False)
    cpu = sum(map(processor_seconds, server.processes)) - cpu_before
    # redis-benchmark exits at the first error reply, so no error is counted as an operation.
    if ran.returncode:
        sys.exit(f"{workload.name} failed on {server.name}: {ran.stderr}")
    [row] = csv.DictReader(ran.stdout.splitlines())
    return Result(float(row["rps"]), cpu / workload.requests * 1e6)


def run_rounds(servers: list[Server], workload: Workload, rounds: int) -> list[list[Result]]:
    """Returns the rounds of each server. The servers take turns, so that a slow period of the machine hits them all."""
    turns = [[run_round(server, workload) for server in servers] for _ in range(rounds)]
    return [list(results) for results in zip(*turns, strict=True)]


def summarize(rounds: list[Result]) -> Result:
    # The kernel counts CPU time in steps of 10 ms. The mean evens those out.
    return Result(statistics.median(one.per_second for one in rounds), statistics.mean(one.cpu_us for one in rounds))


def compare(servers: list[Server], workloads: list[Workload], rounds: int) -> list[dict[str, object]]:
    """Prints a table that compares the first server with each of the others, and returns the raw results."""
    others = [server.name for server in servers[1:]]
    report.print_heading(
        "workload", "per second", *(f"ratio to {name}" for name in others), *(f"µs of CPU, {server.name}" for server in servers)
    )
    ratios: list[list[float]] = []
    raw: list[dict[str, object]] = []
    for workload in WORKLOADS:
        if workload in workloads:
            results = run_rounds(servers, workload, rounds)
            ours, *theirs = map(summarize, results)
            ratios.append([ours.per_second / other.per_second for other in theirs])
            report.print_row(
                workload.name,
                report.rate(ours.per_second),
                *(f"{ratio:.2f}x" for ratio in ratios[-1]),
                *(one.cpu_us for one in (ours, *theirs)),
            )
            raw += [
                {"server": server.name, "op": workload.name, "ops_per_s": one.per_second, "server_cpu_s_per_mop": round(one.cpu_us, 2)}
                for server, its_rounds in zip(servers, results, strict=True)
                for one in its_rounds
            ]
        elif any(reader.filled_by == workload.name for reader in workloads):
            run_rounds(servers, workload, rounds)
    for name, figure in (("geometric mean", statistics.geometric_mean), ("worst", min)):
        report.print_row(f"**{name}**", "", *(f"**{figure(column):.2f}x**" for column in zip(*ratios, strict=True)), *[""] * len(servers))
    return raw


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--before", metavar="BINARY", help="another build of Quorate, which takes turns with the others")
    parser.add_argument(
        "--peer", metavar="PROGRAM", default=os.environ.get("QUORATE_VALKEY"), help="valkey-server or redis-server (QUORATE_VALKEY)"
    )
    parser.add_argument(
        "--rows", metavar="REGEX", type=report.row_filter, default="", help="only the workloads whose name matches, such as '^GET|script'"
    )
    parser.add_argument("--rounds", type=int, default=3, help="of each workload on each server (3)")
    parser.add_argument("--save", action="store_true", help="write all rounds to bench/results/everyday.jsonl")
    given = parser.parse_args()
    workloads = [workload for workload in WORKLOADS if given.rows.search(workload.name)]
    if not workloads:
        parser.error("--rows matches none of: " + "; ".join(workload.name for workload in WORKLOADS))
    if given.save and workloads != WORKLOADS:
        parser.error("--save replaces the results of all workloads, so it excludes --rows")
    if given.rounds < 1:
        parser.error("--rounds must be at least 1")
    if not given.peer:
        parser.error("set QUORATE_VALKEY or --peer to the path of valkey-server")

    unwind_on_signals()
    with contextlib.ExitStack() as stack:
        servers = [start_quorate(stack, "Quorate", given.binary), start_peer(stack, given.peer)]
        if given.before:
            servers.append(start_quorate(stack, "before", given.before))
        raw = compare(servers, workloads, given.rounds)
    if given.save:
        report.save("everyday", raw)


if __name__ == "__main__":
    main()
