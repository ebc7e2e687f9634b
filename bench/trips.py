#!/usr/bin/env python3
"""Counts the round trips between nodes that everyday operations take.

Three nodes run with default settings, and a proxy before each peer port delays their messages. Clients have no delay, so a
latency divided by the time of one round trip is a count. Syncs and a busy machine add to it: then raise --delay to 40, and
put TMPDIR on a tmpfs. The parts are:

  counts      commands and pipelines of one client, through the best and the worst node
  bullmq      one job of BullMQ (needs node, with bullmq and ioredis in NODE_PATH)
  crowds      operations per round trip of 64 clients
  idle        the first request to a hibernating shard
  bystanders  the longest wait of unrelated clients during one slow request
  far         unrelated clients while one node is five times as far away
  tikv        timestamps and transactions of TiKV's client (needs tikv-client)

The first three are the default, and print the tables of docs/performance.md. A column "least" is the lower bound for shards
with leaders: one round trip to reach a leader on another node, one for its majority, and one more if a write depends on
what another shard holds.
"""

import argparse
import asyncio
import functools
import os
import pathlib
import sys
from collections.abc import Callable, Coroutine

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))

import report
from reference import unwind_on_signals
from round_trips import bullmq, bystanders, counts, crowds, idle, tikv
from round_trips.cluster import DelayedCluster


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("parts", nargs="*", default=["counts", "bullmq", "crowds"])
    parser.add_argument("--rows", metavar="REGEX", type=report.row_filter, default="", help="only the rows of `counts` whose name matches")
    parser.add_argument("--delay", type=float, default=10, help="milliseconds each way (10)")
    parser.add_argument("--flag", action="append", default=[], help="for the nodes, as in --flag=--pipeline-order=slot")
    given = parser.parse_intermixed_args()
    parts: dict[str, Callable[[DelayedCluster], Coroutine[None, None, None]]] = {
        "counts": functools.partial(counts.measure, rows=given.rows),
        "bullmq": bullmq.measure,
        "crowds": crowds.measure,
        "idle": idle.measure,
        "bystanders": bystanders.measure_slow_requests,
        "far": bystanders.measure_far_node,
        "tikv": tikv.measure,
    }
    if not set(given.parts) <= set(parts):
        parser.error(f"the parts are {', '.join(parts)}")
    if given.delay <= 0:
        parser.error("--delay must be above 0")

    unwind_on_signals()
    with DelayedCluster(given.binary, given.delay / 1000, given.flag) as cluster:
        cluster.serve()
        for part in given.parts:
            print(
                f"\n{part}: round trips of {2 * given.delay:g} ms, coordinator on node {cluster.coordinator().leader}, load average {os.getloadavg()[0]:.1f}\n",
                flush=True,
            )
            asyncio.run(parts[part](cluster))
            cluster.warn_if_leaders_moved()


if __name__ == "__main__":
    main()
