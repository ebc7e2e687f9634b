#!/usr/bin/env python3
"""Measures a build of Quorate beside Valkey and Kvrocks. docs/performance.md has the methods and the results."""

import argparse
import contextlib
import importlib.util
import os
import pathlib
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))

import backlogs
import chart
import commands
import disk
import pipelines
import report
import simulated
import strings
import trips
from reference import unwind_on_signals
from workloads import DOCUMENTS, EVERYDAY, LARGE


class Part(NamedTuple):
    summary: str
    measure: Callable[[contextlib.ExitStack, argparse.Namespace], None]
    programs: str = ""
    """The names of the flags for the programs that it runs."""
    is_in_manual: bool = True


def sweep(module: str, stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    # Imported only now, so that the other parts run without gRPC's libraries.
    importlib.import_module(f"sweep.{module}").measure(stack, given)


PARTS = {
    "everyday": Part("small commands, with three copies", partial(commands.measure, workloads=EVERYDAY), "valkey kvrocks load"),
    "large": Part("larger values, with three copies", partial(commands.measure, workloads=LARGE), "valkey kvrocks load"),
    "single": Part("small commands, with one copy", partial(commands.measure, workloads=EVERYDAY, copies=1), "valkey kvrocks load"),
    "documents": Part("JSON and Bloom filters", partial(commands.measure, workloads=DOCUMENTS, valkey=False), "kvrocks load"),
    "pipelines": Part("pipelines that are hard to batch", pipelines.measure),
    "backlogs": Part("large backlogs, and waiting on many keys", backlogs.measure, "valkey"),
    "keys": Part("millions of keys, in their steady state", strings.measure_many_keys, "kvload"),
    "trips": Part("round trips between nodes; needs bullmq and ioredis in NODE_PATH", trips.measure),
    "simulated": Part("3, 9 and 27 simulated nodes", simulated.measure),
    "waits": Part("round trips beside slow requests and far nodes; needs tikv-client, and so Python 3.11", trips.measure_waits, is_in_manual=False),
    "sweep": Part("every command on keys, at each of --sizes", partial(sweep, "redis_commands"), "valkey", is_in_manual=False),
    "sweep-etcd": Part("etcd's calls, at each of --sizes; needs grpcio-tools and redis", partial(sweep, "etcd_calls"), "etcd", is_in_manual=False),
    "sweep-tikv": Part("TiKV's calls beside Redis commands; needs the same", partial(sweep, "tikv_calls"), is_in_manual=False),
    "sweep-transfers": Part("backup, restore, export and import, at each of --sizes", partial(sweep, "transfers"), "valkey", is_in_manual=False),
    "latency": Part("latency at a fixed rate, with warm and cold caches", disk.measure_latency, "valkey kvrocks kvload", is_in_manual=False),
    "beyond": Part("five times as much data as memory; needs the right to make cgroups", disk.measure_beyond_memory, "kvrocks kvload", is_in_manual=False),
}
PROGRAMS = {
    "valkey": os.environ.get("QUORATE_VALKEY", "valkey-server"),
    "kvrocks": "kvrocks",
    "etcd": os.environ.get("QUORATE_ETCD", "etcd"),
    "load": "redis-benchmark",
    "kvload": str(pathlib.Path(__file__).parent / "kvload/target/release/kvload"),
}
VERSIONED = {"binary": "Quorate", "valkey": "Valkey", "kvrocks": "Kvrocks", "etcd": "etcd"}


def sizes(text: str) -> list[int]:
    numbers = sorted(set(map(int, text.split(","))))
    if numbers[0] < 10:
        raise argparse.ArgumentTypeError("a size must be at least 10")
    return numbers


def parse_arguments() -> argparse.Namespace:
    """Also finds all programs, so that a missing one does not end a long run."""
    parts = "parts:\n" + "".join(f"  {name:<17}{part.summary}\n" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=parts, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="a release build")
    parser.add_argument("parts", nargs="*", help="default: those of the manual, which are those up to `simulated`")
    parser.add_argument("--write", action="store_true", help="replace the manual's tables and chart; needs matplotlib")
    parser.add_argument("--before", metavar="BINARY", help="another build, which takes turns with the others in the first four parts and the sweeps")
    parser.add_argument("--rows", metavar="REGEX", default="", help="only the workloads whose name matches, such as '^GET|script'")
    parser.add_argument("--rounds", type=int, default=3, help="of each workload on each server (3)")
    parser.add_argument("--sizes", type=sizes, default="10,1000,200000", help="the numbers of elements in the sweeps (10,1000,200000)")
    parser.add_argument("--seconds", type=float, default=0.5, help="of a round (0.5); three times that under kvload")
    parser.add_argument("--node", type=int, choices=(1, 2, 3), default=2, help="to which the clients of those parts connect (2)")
    parser.add_argument("--adapt", type=float, default=30, help="those parts follow a mixed load that has changed no shard for so many seconds (30)")
    parser.add_argument("--keys", type=int, default=4_000_000, help="of the part `keys` (4000000)")
    parser.add_argument("--rate", type=int, default=4000, help="commands a second in the part `latency` (4000)")
    parser.add_argument("--memory", type=int, default=1024, help="MiB for each server in the part `beyond` (1024)")
    parser.add_argument("--cgroup", type=pathlib.Path, help="the memory cgroup below which that part makes its own (that of this process)")
    parser.add_argument("--delay", type=float, default=10, help="milliseconds each way, for counting round trips (10)")
    for name, default in PROGRAMS.items():
        parser.add_argument(f"--{name}", metavar="PROGRAM", default=default, help=f"default: {default}")
    given = parser.parse_intermixed_args()
    given.parts = given.parts or [name for name, part in PARTS.items() if part.is_in_manual]
    if not set(given.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if min(given.rounds, given.seconds, given.keys, given.rate // 2, given.memory, given.delay) <= 0:
        parser.error("--rounds, --seconds, --keys, --memory and --delay must be above 0, and --rate above 1")
    if given.write and (given.rows or given.before):
        parser.error("--write replaces whole tables, so it excludes --rows and --before")
    if given.write and not importlib.util.find_spec("matplotlib"):
        parser.error("--write needs matplotlib")
    try:
        given.rows = re.compile(given.rows)
    except re.error as error:
        parser.error(f"--rows is not a regular expression: {error}")
    for name in ["binary", "before", *" ".join(PARTS[part].programs for part in given.parts).split()]:
        if program := getattr(given, name):
            setattr(given, name, os.path.abspath(shutil.which(program) or parser.error(f"cannot find the program {program}")))
    return given


def describe_run(given: argparse.Namespace, part: Part) -> str:
    def version(name: str) -> str:
        output = subprocess.check_output([getattr(given, name), "--version"], text=True)
        return VERSIONED[name] + " " + re.findall(r"\d+\.\d+\.\d+", output)[0]

    versions = ", ".join(version(name) for name in ["binary", *part.programs.split()] if name in VERSIONED)
    models = re.findall(r"model name\s*: (.+)", pathlib.Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
    return f"{versions}; {os.cpu_count()} cores of {models[0].replace('(R)', '')}."


def main() -> None:
    given = parse_arguments()
    unwind_on_signals()
    for name in given.parts:
        part = PARTS[name]
        print(f"\n## {name}: {part.summary} (load average {os.getloadavg()[0]:.1f})", flush=True)
        with contextlib.ExitStack() as stack:
            part.measure(stack, given)
        report.print_line("\n" + describe_run(given, part))
        tables = report.take_lines()
        if given.write and part.is_in_manual:
            report.write_section(name, tables)
            if name in chart.PARTS:
                chart.draw()


if __name__ == "__main__":
    main()
