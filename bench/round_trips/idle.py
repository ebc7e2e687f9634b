"""The round trips of the first request to a shard that hibernates."""

import asyncio

import report

from round_trips import lua
from round_trips.client import connect
from round_trips.cluster import DelayedCluster
from round_trips.counts import READ, WRITE

# Longer than a shard stays awake without requests.
IDLE_S = 7


async def measure(cluster: DelayedCluster) -> None:
    # The first shard has the sources of scripts. With another leader for the key, fetching one shows as a round trip.
    first = cluster.first_shard()
    other = next(shard for shard in cluster.shards if shard.slots and shard.leader != first.leader)
    third_node = next(node for node in cluster.numbers if node not in (first.leader, other.leader))
    report.print_heading(f"after {IDLE_S} s without requests", "round trips", "least")
    for name, command, database, least in [
        ("GET", "GET @", 0, READ),
        ("GET, database 1", "GET @", 1, READ),
        ("SET", "SET @ 1", 0, WRITE),
        ("script", f"EVALSHA {lua.INCR} 1 @", 0, WRITE),
    ]:
        shard, latencies = first if database else other, []
        for node in (shard.leader, third_node):
            async with connect(cluster, node, 1, database) as [client]:
                await asyncio.sleep(IDLE_S)
                latencies.append(await client.run(command.replace("@", cluster.new_key(shard))))
        report.print_row(name, cluster.best_and_worst(latencies), least)
