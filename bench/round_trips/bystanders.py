"""How long unrelated clients wait, in round trips, because of another client's slow request or of a distant node."""

import asyncio
import functools
import itertools
import statistics
import time
from collections.abc import Awaitable, Callable, Collection

import report
from reference import ask

from round_trips import lua
from round_trips.client import after, connect
from round_trips.cluster import DelayedCluster

Disturbance = Callable[[], Awaitable[object]]

FAR_TRIPS = 5


async def probe_during(
    cluster: DelayedCluster, node: int | None, probes: Collection[str], disturbance: Disturbance
) -> tuple[float, list[list[float]]]:
    """Repeats each probe on a connection of its own. Returns the disturbance's duration and each probe's latencies."""
    is_over = asyncio.Event()
    async with connect(cluster, node, len(probes)) as clients:
        probing = asyncio.gather(
            *(client.repeat([probe], cluster.trip_s, is_over.is_set, 1) for client, probe in zip(clients, probes, strict=True))
        )
        await asyncio.sleep(10 * cluster.trip_s)
        began = time.monotonic()
        await disturbance()
        trips = (time.monotonic() - began) / cluster.trip_s
        is_over.set()
        return trips, await probing


async def measure_slow_requests(cluster: DelayedCluster) -> None:
    (left, right), others = cluster.two_shards(), cluster.two_shards(0)
    a, b = cluster.new_key(left), cluster.new_key(right)
    chain = [cluster.new_key(left, right) for _ in range(51)]
    many_pairs = " ".join(f"{cluster.new_key(left, right)} 1" for _ in range(20_000))
    large = "v" * 8_000_000
    probes = {
        "GET, same shard": f"GET {cluster.new_key(left)}",
        "SET, same shard": f"SET {cluster.new_key(left)} 1",
        "SET, other shard": f"SET {cluster.new_key(others[0])} 1",
        "MSET, other shards": f"MSET {cluster.new_key(others[0])} 1 {cluster.new_key(others[1])} 1",
    }
    async with connect(cluster, left.leader, 2) as [client, second]:
        await client.run(*(f"SET {key} {following}" for key, following in itertools.pairwise(chain)))
        spins_per_second = int(2e7 / (await client.run(f"EVALSHA {lua.SPIN_AND_INCR} 1 {a} 20000000") - cluster.trip_s))
        slow_script = f"EVALSHA {lua.SPIN_AND_INCR} 1 {a} {spins_per_second}"
        disturbances: dict[str, Disturbance] = {
            "nothing": lambda: asyncio.sleep(50 * cluster.trip_s),
            "a script of about 1 s, one key": lambda: client.run(slow_script),
            "that script, and an MSET on its shard": lambda: asyncio.gather(
                client.run(slow_script), second.run(f"MSET {cluster.new_key(left)} 1 {b} 1")
            ),
            "a script of about 1 s, two shards": lambda: client.run(f"EVALSHA {lua.SPIN_AND_INCR} 2 {a} {b} {spins_per_second}"),
            "a script that follows 50 keys": lambda: client.run(f"EVALSHA {lua.FOLLOW} 2 {chain[0]} {b} 50"),
            "MSET of 20,000 keys": lambda: client.run(f"MSET {many_pairs}"),
            "MSET of two values of 8 MB": lambda: client.run(f"MSET {{{a}}} {large} {{{b}}} {large}"),
            "DBSIZE": lambda: client.run("DBSIZE"),
        }
        report.print_heading("longest wait during", "which takes", *probes)
        for name, disturbance in disturbances.items():
            trips, latencies = await probe_during(cluster, left.leader, probes.values(), disturbance)
            report.print_row(name, trips, *map(max, latencies))


async def measure_far_node(cluster: DelayedCluster) -> None:
    """Node 1 is far from the others, and the clients use node 2. The coordinator runs on the far node, and then on theirs."""

    def key_at(node: int) -> str:
        return cluster.new_key(*cluster.led_by(node))

    cluster.proxies[1].delay_s.value *= FAR_TRIPS
    await asyncio.sleep(10)
    report.print_heading("median latency during", "coordinator's node", "SET, own node", "SET, far node", "MSET, near nodes")
    async with connect(cluster, 2, 1) as [client]:
        for node in (1, 2):
            # The table shows where the coordinator really is, in case this is refused or the scheduler moves it back.
            ask(cluster.port(2), "QUORATE", "TRANSFER", cluster.coordinator().id, node)
            cluster.wait_for_stable_leaders()
            probes = [f"SET {key_at(2)} 1", f"SET {key_at(1)} 1", f"MSET {key_at(2)} 1 {key_at(3)} 1"]
            for name, command in [("nothing", "PING"), ("MSETs with a key on the far node", f"MSET {key_at(2)} 1 {key_at(1)} 1")]:
                disturbance = functools.partial(client.repeat, [command], cluster.trip_s, after(250 * cluster.trip_s), 1)
                _, latencies = await probe_during(cluster, 2, probes, disturbance)
                report.print_row(name, cluster.coordinator().leader, *map(statistics.median, latencies))
    cluster.proxies[1].delay_s.value /= FAR_TRIPS
