"""Counts the round trips between nodes that operations take.

A proxy before each peer port delays the nodes' messages. Clients have no delay, so a latency divided by the time of one
round trip is a count. Syncs and a busy machine add to it: then raise --delay to 40, and put TMPDIR on a tmpfs.
"""

import argparse
import asyncio
import contextlib
import functools
from collections.abc import Callable, Coroutine

from round_trips import bullmq, bystanders, counts, crowds, idle, tikv
from round_trips.cluster import DelayedCluster


def run(stack: contextlib.ExitStack, given: argparse.Namespace, *tables: Callable[[DelayedCluster], Coroutine[None, None, None]]) -> None:
    cluster = stack.enter_context(DelayedCluster(given.binary, given.delay / 1000))
    cluster.serve()
    for table in tables:
        asyncio.run(table(cluster))
        cluster.warn_if_leaders_moved()


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    run(stack, given, functools.partial(counts.measure, rows=given.rows), bullmq.measure, crowds.measure)


def measure_waits(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    run(stack, given, idle.measure, bystanders.measure_slow_requests, bystanders.measure_far_node, tikv.measure)
