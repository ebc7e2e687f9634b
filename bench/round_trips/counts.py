"""The round trips of single commands, transactions and pipelines, from one client on an otherwise quiet cluster."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import report

from round_trips import lua
from round_trips.client import Client, ErrorReply, connect
from round_trips.cluster import DelayedCluster

# Takes two connections to one node, and returns the seconds that the operation has taken.
Operation = Callable[[Client, Client], Awaitable[float]]

# The least round trips through the best and the worst node: for one shard, and for shards with different leaders.
READ, WRITE = "0 / 1", "1 / 2"
READ_SHARDS, WRITE_SHARDS = "1 / 2", "2 / 2"


class Case(NamedTuple):
    name: str
    operation: Operation
    least: str
    """In database 0."""


def pipelines(*steps: Sequence[str], setup: Sequence[str] = ()) -> Operation:
    """Sends each step when the one before is answered. The setup is not timed."""

    async def operation(client: Client, _: Client) -> float:
        await client.run(*setup)
        return sum([await client.run(*step) for step in steps])

    return operation


def pipeline(*commands: str, setup: Sequence[str] = ()) -> Operation:
    return pipelines(commands, setup=setup)


def watch_and_increment(*keys: str) -> Operation:
    names = " ".join(keys)
    return pipelines([f"WATCH {names}"], [f"MGET {names}"], ["MULTI", *(f"INCR {key}" for key in keys), "EXEC"])


def wake_blocked_pop(trip_s: float, *lists: str) -> Operation:
    async def operation(consumer: Client, producer: Client) -> float:
        consumer.send(f"BLPOP {' '.join(lists)} 5")
        await asyncio.sleep(10 * trip_s)
        began = time.monotonic()
        await asyncio.gather(producer.run(f"LPUSH {lists[-1]} job"), consumer.read_reply())
        return time.monotonic() - began

    return operation


def cases(cluster: DelayedCluster) -> list[Case]:
    left, right = cluster.two_shards()
    a, next_to_a, list_a = (cluster.new_key(left) for _ in range(3))
    b, list_b = (cluster.new_key(right) for _ in range(2))
    keys = [cluster.new_key() for _ in range(100)]
    transaction = ["MULTI", f"INCR {a}", f"INCR {b}", "EXEC"]

    def for_each_key(*patterns: str) -> list[str]:
        return [pattern.replace("@", key) for key in keys for pattern in patterns]

    return [
        Case("SET", pipeline(f"SET {a} 1"), WRITE),
        Case("GET", pipeline(f"GET {a}"), READ),
        Case("MGET, two shards", pipeline(f"MGET {a} {b}"), READ_SHARDS),
        Case("SUNION, two shards", pipeline(f"SUNION {{{a}}}s {{{b}}}s"), READ_SHARDS),
        Case("MSET, two slots of one shard", pipeline(f"MSET {a} 1 {next_to_a} 1"), WRITE),
        Case("MSET, two shards", pipeline(f"MSET {a} 1 {b} 1"), WRITE_SHARDS),
        Case("DEL, two shards", pipeline(f"DEL {a} {b}", setup=[f"SET {a} 1", f"SET {b} 1"]), WRITE_SHARDS),
        Case("MULTI, two shards", pipeline(*transaction), WRITE_SHARDS),
        Case("ten such transactions, one at a time", pipelines(*[transaction] * 10), "20 / 20"),
        Case("WATCH, read and EXEC, one key", watch_and_increment(a), "1 / 4"),
        Case("WATCH, read and EXEC, two shards", watch_and_increment(a, b), "4 / 5"),
        Case("script, one key", pipeline(f"EVALSHA {lua.INCR} 1 {a}"), WRITE),
        Case("read-only script, one key", pipeline(f"EVALSHA_RO {lua.GET} 1 {a}"), READ),
        Case("FCALL, one key", pipeline(f"FCALL incr 1 {b}"), WRITE),
        Case("script, two shards", pipeline(f"EVALSHA {lua.INCR} 2 {a} {b}"), "3 / 3"),
        Case("script, two shards, one key undeclared", pipeline(f"EVALSHA {lua.INCR_UNDECLARED} 1 {a} {b}"), "3 / 4"),
        Case("BLPOP that need not wait, two shards", pipeline(f"BLPOP {list_a} {list_b} 5", setup=[f"LPUSH {list_b} job"]), "2 / 3"),
        Case("LPUSH until a waiting BLPOP returns, one key", wake_blocked_pop(cluster.trip_s, list_b), WRITE),
        Case("LPUSH until a waiting BLPOP returns, two shards", wake_blocked_pop(cluster.trip_s, list_a, list_b), "2 / 3"),
        Case("PUBLISH", pipeline("PUBLISH news 1"), WRITE),
        Case("DBSIZE", pipeline("DBSIZE"), "2 / 2"),
        Case("pipeline of 100 SET", pipeline(*for_each_key("SET @ 1")), WRITE_SHARDS),
        Case("pipeline of 100 GET and SET", pipeline(*for_each_key("GET @", "SET n@ 1")), WRITE_SHARDS),
        Case("pipeline of 100 HSET and EXPIRE", pipeline(*for_each_key("HSET h@ f 1", "EXPIRE h@ 999")), WRITE_SHARDS),
        Case("pipeline of 100 SET and LPUSH", pipeline(*for_each_key("SET @ 1", "LPUSH l@ 1")), WRITE_SHARDS),
        Case("pipeline of 100 SADD and LPUSH", pipeline(*for_each_key("SADD s@ 1", "LPUSH l@ 1")), WRITE_SHARDS),
        Case("pipeline of 100 SET and PUBLISH", pipeline(*for_each_key("SET @ 1", "PUBLISH news @")), WRITE_SHARDS),
        Case("pipeline of 100 scripts", pipeline(*for_each_key(f"EVALSHA {lua.INCR} 1 @")), WRITE_SHARDS),
        Case("pipeline of 100 MULTI, one key each", pipeline(*for_each_key("MULTI", "INCR @", "EXPIRE @ 999", "EXEC")), WRITE_SHARDS),
        Case("pipeline of 100 MULTI, two keys each", pipeline(*for_each_key("MULTI", "INCR @", "INCR n@", "EXEC")), WRITE_SHARDS),
        Case("one MULTI of 100 scripts", pipeline("MULTI", *for_each_key(f"EVALSHA {lua.INCR} 1 @"), "EXEC"), WRITE_SHARDS),
    ]


async def quickest(cluster: DelayedCluster, operation: Operation, node: int, database: int) -> float:
    """The least of up to four samples, since the machine's noise only adds to a latency."""
    samples: list[float] = []
    async with connect(cluster, node, 2, database) as clients:
        while len(samples) < 4 and sum(samples) < 30 * cluster.trip_s:
            # A cross-shard write releases its locks only after its reply.
            await asyncio.sleep(2 * cluster.trip_s)
            samples.append(await operation(*clients))
    return min(samples)


async def through_each_node(cluster: DelayedCluster, operation: Operation, database: int) -> str:
    try:
        return cluster.best_and_worst([await quickest(cluster, operation, node, database) for node in cluster.numbers])
    except ErrorReply as error:
        return f"fails with {str(error).split()[0]}"


async def measure(cluster: DelayedCluster, rows: re.Pattern[str]) -> None:
    report.print_heading("operation", "database 0", "least", "database 1")
    for name, operation, least in cases(cluster):
        if rows.search(name):
            sharded, unsharded = [await through_each_node(cluster, operation, database) for database in (0, 1)]
            report.print_row(name, sharded, least, unsharded)
            cluster.warn_if_leaders_moved()
