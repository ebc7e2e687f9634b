"""Reads and writes of single keys under kvload, with millions of keys."""

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import time
from typing import Any

import report
from servers import Server, start_quorate
from workloads import KEYS


def output_within(process: subprocess.Popen[bytes], seconds: float) -> bytes | None:
    try:
        return process.communicate(timeout=seconds)[0]
    except subprocess.TimeoutExpired:
        return None


def run_kvload(given: argparse.Namespace, server: Server, turn: int, keys: int, flags: str) -> Any:
    """Exits after any error or miss, and if a server ends."""
    flags += f" --proto=resp --endpoints=127.0.0.1:{server.port(turn)} --no-cluster-slots"
    flags += f" --keys={keys} --seed={time.time_ns()} --op-timeout-ms=60000"
    with subprocess.Popen([given.kvload, "--json", *flags.split()], stdout=subprocess.PIPE) as kvload:
        # A load tries again for ever, so it would not notice that a server was killed for its memory.
        while (output := output_within(kvload, seconds=1)) is None:
            if statuses := [process.returncode for process in server.processes if process.poll() is not None]:
                kvload.kill()
                sys.exit(f"{server.name}, {flags}: servers have ended with {statuses}")
    result = json.loads(output)
    if result["errors"] or result["misses"] or not result["ops"]:
        sys.exit(f"{server.name}, {flags}: {result['misses']} misses, errors: {result['error_texts']}")
    return result


def load(given: argparse.Namespace, server: Server, keys: int, flags: str = "") -> float:
    return float(run_kvload(given, server, 0, keys, f"--op=load --clients=16 --pipeline=128 {flags}")["ops_per_s"])


def compare(given: argparse.Namespace, sides: list[tuple[Server, int]], flags: str, figure: str = "ops_per_s") -> list[float]:
    """Loads servers with their numbers of keys in turns, and returns the median of a figure for each."""

    def run(server: Server, keys: int, turn: int) -> float:
        result = run_kvload(given, server, turn, keys, f"{flags} --warmup=0.5 --seconds={3 * given.seconds}")
        server.wait_until_idle()
        return float(result[figure])

    turns = [[run(*side, turn) for side in sides] for turn in range(given.rounds)]
    return list(map(statistics.median, zip(*turns, strict=True)))


def settle(given: argparse.Namespace, server: Server, keys: int) -> None:
    """Waits for the compactions that loading has left, and then reads until two periods in a row are no faster."""
    server.wait_until_idle(window_s=2)
    rates: list[float] = []
    while len(rates) < 3 or max(rates[-2:]) > 1.05 * max(rates[:-2]):
        rates.append(run_kvload(given, server, 0, keys, "--op=get --clients=64 --pipeline=16 --warmup=0 --seconds=3")["ops_per_s"])


def measure_many_keys(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    small, large = start_quorate(stack, given.binary), start_quorate(stack, given.binary)
    report.print_heading("keys", "loaded per second", "steady after", "GET", "SET", "peak memory of a node")
    report.print_row(f"{KEYS:,}", report.rate(load(given, small, KEYS)), "", "1x", "1x", small.peak_memory())
    loaded, began = load(given, large, given.keys), time.monotonic()
    settle(given, large, given.keys)
    steady = f"{time.monotonic() - began:.0f} s"
    rates = [compare(given, [(large, given.keys), (small, KEYS)], f"--op={operation} --clients=64") for operation in ("get", "put")]
    report.print_row(f"{given.keys:,}", report.rate(loaded), steady, *(report.ratio(many / few) for many, few in rates), large.peak_memory())
