"""The round trips of timestamps and transactions by TiKV's client, with each node in turn as its Placement Driver."""

import asyncio
import functools
import itertools
import random
import statistics
import time
from collections.abc import Awaitable, Callable
from typing import Any

import report

from round_trips.cluster import DelayedCluster

# Takes a client, and two new keys.
Operation = Callable[[Any, list[bytes]], Awaitable[None]]


async def timestamp(client: Any, _keys: list[bytes]) -> None:
    await client.current_timestamp()


async def transfer(client: Any, keys: list[bytes], pessimistic: bool = False) -> None:
    transaction = await client.begin(pessimistic=pessimistic)
    for key in keys:
        await (transaction.get_for_update if pessimistic else transaction.get)(key)
        await transaction.put(key, b"1")
    await transaction.commit()


async def five_samples(cluster: DelayedCluster, operation: Operation, client: Any, pause_trips: Callable[[], float]) -> list[float]:
    latencies = []
    for _ in range(5):
        await asyncio.sleep(pause_trips() * cluster.trip_s)
        began = time.monotonic()
        await operation(client, [cluster.new_key().encode() for _ in range(2)])
        latencies.append(time.monotonic() - began)
    return latencies


async def median_of_eight_callers(cluster: DelayedCluster, operation: Operation, client: Any) -> float:
    callers = (five_samples(cluster, operation, client, random.random) for _ in range(8))
    return statistics.median(itertools.chain(*await asyncio.gather(*callers)))


async def measure(cluster: DelayedCluster) -> None:
    # Imported here, so that the other parts run without this library.
    from tikv_client.asynchronous import TransactionClient  # type: ignore[import-not-found]

    clients = [await TransactionClient.connect([cluster.address(node, "grpc-txn")]) for node in cluster.numbers]
    # The first transaction creates the key space's shard.
    await transfer(clients[0], [b"first"])
    cluster.wait_for_stable_leaders()
    operations: dict[str, Operation] = {
        "timestamp": timestamp,
        "optimistic transaction, two keys": transfer,
        "pessimistic transaction, two keys": functools.partial(transfer, pessimistic=True),
    }
    report.print_heading("TiKV's client", "alone", "median of eight callers")
    for name, operation in operations.items():
        alone = [min(await five_samples(cluster, operation, client, lambda: 2)) for client in clients]
        together = [await median_of_eight_callers(cluster, operation, client) for client in clients]
        report.print_row(name, cluster.best_and_worst(alone), cluster.best_and_worst(together))
