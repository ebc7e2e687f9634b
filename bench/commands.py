"""Throughput of Redis commands under redis-benchmark, beside Valkey and Kvrocks with as many copies of the data."""

import argparse
import contextlib
import dataclasses
import statistics
import subprocess
import sys
import time

import report
from placement import Shard, list_shards
from servers import Server, as_server, start_kvrocks, start_nodes, start_valkey
from workloads import KEYS, MIXED, Workload

CONNECTIONS = 50
ADAPTING_S_MAX = 300


def run_round(program: str, server: Server, workload: Workload, requests: int) -> tuple[float, float]:
    """Returns the commands per second, and the microseconds of processor time that each took on all copies."""
    # Kvrocks trims streams only exactly.
    command = [word for word in workload.command if word != "~" or server.name != "Kvrocks"]
    # redis-benchmark does not wait for the rest of a pipeline that exceeds its count.
    requests = max(requests // workload.pipeline, CONNECTIONS) * workload.pipeline
    flags = f"-h 127.0.0.1 -p {server.ports[0]} -c {CONNECTIONS} -n {requests} -P {workload.pipeline} -r {KEYS} --csv"
    cpu_before = server.cpu_seconds()
    ran = subprocess.run([program, *flags.split(), *command], capture_output=True, text=True, timeout=300, check=False)
    # redis-benchmark exits at the first error reply, so no error is counted as an operation.
    if ran.returncode:
        sys.exit(f"{workload.name} failed on {server.name}: {ran.stderr}")
    server.wait_until_idle()
    # The first column is the command, whose quotes are not escaped. Six latencies follow the rate.
    return float(ran.stdout.rsplit(",", 7)[1].strip('"')), (server.cpu_seconds() - cpu_before) / requests * 1e6


def run_workload(given: argparse.Namespace, servers: list[Server], workload: Workload) -> list[tuple[float, float]]:
    """Returns the medians of each server's rounds. They take turns, so that a slow period of the machine hits them all."""
    # A short first round warms the server up, and tells how many requests fill a round.
    rates = [run_round(given.load, server, workload, 4 * CONNECTIONS * min(workload.pipeline, 8))[0] for server in servers]
    turns = []
    for _ in range(given.rounds):
        if given.before:
            # With more commands the faster build would hold more data, and so need more memory.
            rates[-1] = rates[0]
        turns.append([run_round(given.load, server, workload, int(rate * given.seconds)) for server, rate in zip(servers, rates, strict=True)])
        rates = [rate for rate, _ in turns[-1]]
    return [(statistics.median(rate for rate, _ in own), statistics.median(cpu for _, cpu in own)) for own in zip(*turns, strict=True)]


def start_adapted(stack: contextlib.ExitStack, given: argparse.Namespace, binary: str, copies: int = 3, name: str = "Quorate") -> Server:
    """Starts a cluster of which clients know one node, and gives it a mixed load until its shards and leaders stay as they are."""
    nodes, node = start_nodes(stack, binary, copies), min(given.node, copies)
    server = dataclasses.replace(as_server(nodes, name), ports=[nodes.port(node)])
    began = changed = time.monotonic()
    shards: list[Shard] = []
    while time.monotonic() < changed + given.adapt:
        for workload in MIXED:
            run_round(given.load, server, workload, 1000)
        earlier, shards = shards, [shard for shard in list_shards(binary, nodes) if shard.slots]
        changed = changed if shards == earlier else time.monotonic()
        if changed > began + ADAPTING_S_MAX:
            sys.exit(f"the shards of {name} have kept changing for {ADAPTING_S_MAX} s: {shards}")
    if shards:
        count, led = "one shard" if len(shards) == 1 else f"{len(shards)} shards", sum(shard.leader == node for shard in shards)
        report.print_line(f"\n{name} settled after {changed - began:.0f} s with {count}, of which the clients' node leads {led}.")
    return server


def measure(stack: contextlib.ExitStack, given: argparse.Namespace, workloads: list[Workload], copies: int = 3, valkey: bool = True) -> None:
    workloads = [workload for workload in workloads if given.rows.search(workload.name)]
    if not workloads:
        return
    servers = [start_adapted(stack, given, given.binary, copies, "Quorate")]
    servers += [start_valkey(stack, given.valkey, copies)] if valkey else []
    servers += [start_kvrocks(stack, given.kvrocks, copies=copies)]
    servers += [start_adapted(stack, given, given.before, copies, "before")] if given.before else []
    report.print_heading("workload", "per second", "µs of CPU", *(f"ratio to {server.name}" for server in servers[1:]))
    ratios, filled = [], set()
    for workload in workloads:
        if workload.fill and workload.fill not in filled:
            filled.add(workload.fill)
            for server in servers:
                server.send(list(workload.fill()))
                server.wait_until_idle()
        (rate, cpu_us), *others = run_workload(given, servers, workload)
        ratios.append([rate / other for other, _ in others])
        report.print_row(workload.name, report.rate(rate), report.rate(cpu_us), *map(report.ratio, ratios[-1]))
    for name, figure in (("geometric mean", statistics.geometric_mean), ("worst", min)):
        report.print_row(f"**{name}**", "", "", *(f"**{report.ratio(figure(column))}**" for column in zip(*ratios, strict=True)))
    if given.before:
        report.print_line(f"\nPeak memory of a node: {servers[0].peak_memory()}; before: {servers[-1].peak_memory()}.")
