"""What the benchmarks share: the servers to compare, and the load generators."""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

from nodes import Nodes, free_base, until
from reference import Redis


@contextlib.contextmanager
def cluster(binary: str, *flags: str) -> Iterator[Nodes]:
    """Three nodes that are ready."""
    with Nodes(free_base(3), flags=flags) as nodes:
        nodes.start(binary)
        nodes.wait_ready()
        yield nodes


def durable_redis(port: int, *flags: str) -> Redis:
    """A Redis that syncs before it answers. It never rewrites its log, which would disturb the measurement of Quorate."""
    return Redis(port, "--save", "", "--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", *flags)


def processor_seconds(process: subprocess.Popen[bytes]) -> float:
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def wait_until_idle(servers: list[subprocess.Popen[bytes]]) -> None:
    """Waits until the servers together have used less than a tenth of a core for two seconds."""

    def is_idle() -> bool:
        before = sum(map(processor_seconds, servers))
        time.sleep(2)
        return sum(map(processor_seconds, servers)) - before < 0.2

    until("the servers are idle", is_idle, 600)


def quorate_bench(binary: str, flags: str) -> Any:
    """Runs `quorate bench`, and returns its result. Errors and misses are printed."""
    result = json.loads(subprocess.check_output([binary, "bench", "--json", "--warmup=0.3", *flags.split()]))
    if result["errors"] or result["misses"]:
        print(f"{flags}: {result['misses']} misses, errors: {result['error_texts']}", file=sys.stderr)
    return result


def send_commands(kvload: str, ports: Iterable[int], operations: Iterable[str], **flags: object) -> Any:
    """Has 64 clients of kvload send these operations in turn, and returns the result. Exits after any error or miss.

    `kvload --help` describes the operations under --command, and the flags.
    """
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    words = [kvload, "--json", "--proto=resp", "--op=commands", "--clients=64", "--warmup=0.5", "--op-timeout-ms=60000"]
    words += [f"--endpoints={endpoints}", f"--seed={int.from_bytes(os.urandom(4))}"]
    words += [f"--command={operation}" for operation in operations]
    words += [f"--{name}" if value is True else f"--{name}={value}" for name, value in flags.items()]
    result = json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=False).stdout)
    if result["errors"] or result["misses"] or not result["ops"]:
        sys.exit(f"{endpoints}: {result['ops']} operations, {result['misses']} misses, errors: {result['error_texts']}")
    return result
