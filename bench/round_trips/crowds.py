"""How many operations 64 clients complete per round trip, when they are connected to their shard's leader."""

import asyncio
import itertools
import statistics
import time
from collections.abc import Callable
from typing import NamedTuple

import report

from round_trips import lua
from round_trips.client import after, connect
from round_trips.cluster import DelayedCluster

CLIENTS = 64
DURATION_TRIPS = 120


class Case(NamedTuple):
    name: str
    pipeline_of: Callable[[int], list[str]]
    """What the client with this number sends again and again."""
    database: int = 0


async def measure(cluster: DelayedCluster) -> None:
    left, right = cluster.two_shards()
    a, b = cluster.new_key(left), cluster.new_key(right)

    def incr() -> str:
        return f"INCR {cluster.new_key(left)}"

    def script() -> str:
        return f"EVALSHA {lua.INCR} 1 {cluster.new_key(left)}"

    def mset() -> str:
        return f"MSET {cluster.new_key()} 1 {cluster.new_key()} 1"

    report.print_heading(f"{CLIENTS} clients", "operations per round trip", "ratio to INCR", "median latency in round trips")
    rates = []
    for name, pipeline_of, database in [
        Case("INCR, one shard", lambda _: [incr()]),
        Case("scripts, one shard", lambda _: [script()]),
        Case("scripts, database 1", lambda _: [script()], database=1),
        Case("60 with INCR and 4 with scripts, one shard", lambda number: [script() if number < 4 else incr()]),
        Case("MSET of the same two keys", lambda _: [f"MSET {a} 1 {b} 1"]),
        Case("MSET of two keys of their own", lambda _: [mset()]),
        Case("MSET of two keys of their own, pipelines of 16", lambda _: [mset() for _ in range(16)]),
    ]:
        pipelines = [pipeline_of(number) for number in range(CLIENTS)]
        # The load of the earlier rows can make the scheduler move leaders, so the leader is looked up each time.
        [leader] = [shard.leader for shard in cluster.shards if (0 if database else left.slots.start) in shard.slots]
        async with connect(cluster, leader, CLIENTS, database) as clients:
            began, is_over = time.monotonic(), after(DURATION_TRIPS * cluster.trip_s)
            running = (client.repeat(pipeline, cluster.trip_s, is_over) for client, pipeline in zip(clients, pipelines, strict=True))
            latencies = list(itertools.chain(*await asyncio.gather(*running)))
            trips = (time.monotonic() - began) / cluster.trip_s
        rates.append(len(latencies) * len(pipelines[0]) / trips)
        report.print_row(name, rates[-1], f"{rates[-1] / rates[0]:.2f}x", statistics.median(latencies))
        cluster.warn_if_leaders_moved()
