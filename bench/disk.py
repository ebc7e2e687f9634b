"""Reads and writes that need the disk: their latency at a fixed rate, and their throughput when the data exceeds the memory.

Values are random bytes and keys are drawn evenly, so neither compression nor a set of hot keys hides the disk.
"""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import sys
from concurrent.futures import ThreadPoolExecutor

import report
from servers import Server, start_kvrocks, start_quorate, start_valkey
from strings import compare, load, run_kvload

VALUE_BYTES = 1000
VALUES = f"--value-size={VALUE_BYTES}"
LATENCY_KEYS = 1_000_000
DATA_PER_MEMORY = 5
# Runs a command in a new cgroup below $0, whose file $1 gets the limit $2.
IN_CGROUP = 'mkdir "$0/$$" && echo "$2" >"$0/$$/$1" && echo $$ >"$0/$$/cgroup.procs" && shift 2 && exec "$@"'


def at_one_address(server: Server) -> Server:
    return dataclasses.replace(server, ports=server.ports[:1])


def latencies_ms(given: argparse.Namespace, server: Server) -> list[float]:
    """The median and the 99th percentile of GET, and then of SET. Each makes up half of the rate."""
    flags = f"{VALUES} --clients=32 --rate={given.rate // 2} --warmup=0 --seconds={40 * given.seconds}"
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda operation: run_kvload(given, server, 0, LATENCY_KEYS, f"--op={operation} {flags}"), ("get", "put"))
        return [result[figure] / 1000 for result in results for figure in ("p50_us", "p99_us")]


def measure_latency(_: contextlib.ExitStack, given: argparse.Namespace) -> None:
    report.print_heading("server", "GET, median", "GET, p99", "SET, median", "SET, p99")
    for start, program in ((start_quorate, given.binary), (start_kvrocks, given.kvrocks), (start_valkey, given.valkey)):
        # One at a time, since the compactions of one would delay the commands of another.
        with contextlib.ExitStack() as stack:
            server = at_one_address(start(stack, program))
            load(given, server, LATENCY_KEYS, VALUES)
            server.wait_until_idle(window_s=2)
            if server.name != "Valkey":
                server.drop_page_cache()
                report.print_row(f"{server.name}, cold", *latencies_ms(given, server))
                server.fill_page_cache()
            report.print_row(server.name, *latencies_ms(given, server))


def own_cgroup() -> pathlib.Path:
    """The memory cgroup of this process, of version 1 if that is in use."""
    paths = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    return pathlib.Path("/sys/fs/cgroup" + ("/memory" + paths["memory"] if "memory" in paths else paths[""]))


def limit_memory(stack: contextlib.ExitStack, given: argparse.Namespace) -> list[str]:
    """The words that run a command with --memory MiB. The limit includes the page cache that the command fills."""
    parent = (given.cgroup or own_cgroup()) / f"quorate-bench-{os.getpid()}"
    try:
        parent.mkdir()
        stack.callback(lambda: [group.rmdir() for group in [*parent.iterdir(), parent] if group.is_dir()])
        is_version_2 = (parent / "cgroup.subtree_control").exists()
        if is_version_2:
            (parent / "cgroup.subtree_control").write_text("+memory")
    except OSError as error:
        sys.exit(f"cannot limit memory in {parent}: {error.strerror}; --cgroup must name a cgroup that passes its memory controller on")
    return ["sh", "-c", IN_CGROUP, str(parent), "memory.max" if is_version_2 else "memory.limit_in_bytes", str(given.memory << 20)]


def measure_beyond_memory(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    launcher, keys = limit_memory(stack, given), (DATA_PER_MEMORY * given.memory << 20) // VALUE_BYTES
    # Kvrocks does not size itself by its limit. These are the shares that Quorate takes.
    sizes = f"--rocksdb.block_cache_size {given.memory // 4} --rocksdb.write_buffer_size {given.memory // 16}".split()
    servers = [at_one_address(start_quorate(stack, given.binary, launcher)), start_kvrocks(stack, *launcher, given.kvrocks, *sizes)]
    for server in servers:
        load(given, server, keys, VALUES)
        server.wait_until_idle(window_s=2)
    report.print_heading(f"{keys:,} keys, {given.memory} MiB for each server", "per second", "ratio to Kvrocks")
    for name, operation in (("GET", "get"), ("SET", "put")):
        ours, theirs = compare(given, [(server, keys) for server in servers], f"--op={operation} --clients=64 {VALUES}")
        report.print_row(name, report.rate(ours), report.ratio(ours / theirs))
