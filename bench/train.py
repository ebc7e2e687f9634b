#!/usr/bin/env python3
"""Runs the benchmark's commands on a build with `-Cprofile-generate`, so that the compiler learns which code is hot."""

import argparse
import contextlib
import pathlib
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))

from commands import run_round
from nodes import Nodes, free_base
from reference import unwind_on_signals
from servers import Server
from workloads import DOCUMENTS, EVERYDAY, LARGE

ROUND_SECONDS = 0.5
# Commands and routes that the benchmark's tables lack. The compiler optimizes what never ran for size.
OTHER_LOADS = [f"--type {kind} --read-share 0.5 --fill --keys 200" for kind in ("hash", "list", "set", "zset")] + ["--once", "--cluster"]


def train(binary: str, copies: int, shards: int) -> None:
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(Nodes(free_base(copies), copies, ["--shards", str(shards)]))
        nodes.start(binary)
        nodes.wait_ready()
        server = Server("Quorate", [nodes.port(1)], list(nodes.processes.values()))
        workloads = EVERYDAY + LARGE + DOCUMENTS
        for fill in dict.fromkeys(workload.fill for workload in workloads if workload.fill):
            server.send(list(fill()))
        for workload in workloads:
            rate, _ = run_round("redis-benchmark", server, workload, 200)
            run_round("redis-benchmark", server, workload, int(rate * ROUND_SECONDS))
        for flags in OTHER_LOADS:
            command = [binary, "bench", "--port", str(nodes.port(1)), "--warmup", "0", "--seconds", "1", *flags.split()]
            subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        # A process writes its profile when it exits by itself.
        for process in server.processes:
            process.terminate()
        for process in server.processes:
            if process.wait(timeout=120):
                sys.exit(f"a node has exited with {process.returncode}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    binary = parser.parse_args().binary
    unwind_on_signals()
    # Commands within one shard, and those that are forwarded or cross shards.
    train(binary, copies=1, shards=1)
    train(binary, copies=3, shards=8)


if __name__ == "__main__":
    main()
