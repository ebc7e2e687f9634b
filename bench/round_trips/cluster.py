"""Three nodes whose links are delayed, and keys that lie in chosen shards of theirs."""

import binascii
import collections
import itertools
import subprocess
import sys
from collections.abc import Iterable

from nodes import Nodes, free_base, until
from placement import SLOTS, Shard, list_shards, wait_for_stable_leaders
from reference import ask

from round_trips import lua
from round_trips.proxy import HOST, Proxy

# How far each port of a node lies above its client port, as in scripts/nodes.py and scripts/regions.py.
PORT_OFFSETS = {"listen": 0, "peer": 100, "http": 200, "grpc-txn": 150}


class DelayedCluster(Nodes):
    """Of two nodes, the one with the higher id connects. So the proxy of node 1 delays all links of that node, and no others."""

    def __init__(self, binary: str, delay_s: float) -> None:
        super().__init__(free_base(3))
        self.binary = binary
        self.trip_s = 2 * delay_s
        self.proxies = {node: Proxy(self.port(node) + PORT_OFFSETS["peer"], delay_s) for node in self.numbers}
        self.shards: list[Shard] = []
        self.key_names = (f"k{number}" for number in itertools.count())
        self.recent_slots: collections.deque[int] = collections.deque(maxlen=600)

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        for proxy in self.proxies.values():
            proxy.stop()

    def address(self, node: int, kind: str) -> str:
        return f"{HOST}:{self.port(node) + PORT_OFFSETS[kind]}"

    def serve(self) -> None:
        """Unlike `start`, gives the nodes each other's proxies as their addresses."""
        members = ",".join(f"{node}={HOST}:{proxy.port}" for node, proxy in self.proxies.items())
        for node in self.numbers:
            words = [self.binary, "serve", f"--data={self.directory}/{node}", f"--store-id={node}"]
            # The counts are for keys of given shards and leaders, which the scheduler would merge and move.
            words += [f"--bootstrap={members}", "--bootstrap-token=trips", "--schedule=off"]
            words += [f"--{kind}={self.address(node, kind)}" for kind in PORT_OFFSETS]
            with open(self.directory / f"{node}.log", "w") as log:
                self.processes[node] = subprocess.Popen(words, stdout=log, stderr=log)
        self.wait_ready()
        # The first write to keys of two shards creates the coordinator.
        until("a cross-shard write succeeds", lambda: ask(self.port(1), "MSETNX", "a", 1, "b", 1).startswith(b":"))
        lua.load(self.port(1))
        self.wait_for_stable_leaders()

    def wait_for_stable_leaders(self) -> None:
        self.shards = wait_for_stable_leaders(self.binary, self)

    def warn_if_leaders_moved(self) -> None:
        if list_shards(self.binary, self) != self.shards:
            print("Leaders have moved, so the last figures and the following ones may be off.", file=sys.stderr)
            self.wait_for_stable_leaders()

    def coordinator(self) -> Shard:
        return next(shard for shard in self.shards if shard.is_coordinator)

    def first_shard(self) -> Shard:
        """The shard of slot 0, which also holds databases 1 to 15 and the sources of scripts."""
        return next(shard for shard in self.shards if 0 in shard.slots)

    def led_by(self, node: int) -> list[Shard]:
        return [shard for shard in self.shards if shard.leader == node and shard.slots]

    def two_shards(self, index: int = -1) -> list[Shard]:
        """One shard of each node that does not lead the coordinator: the worst case for a cross-shard command."""
        return [self.led_by(node)[index] for node in self.numbers if node != self.coordinator().leader]

    def new_key(self, *shards: Shard) -> str:
        """A key in one of these shards, or in any. Its slot differs from those of the last 600, which it would contend with."""
        while True:
            key = next(self.key_names)
            slot = binascii.crc_hqx(key.encode(), 0) % SLOTS
            if slot not in self.recent_slots and (not shards or any(slot in shard.slots for shard in shards)):
                self.recent_slots.append(slot)
                return key

    def best_and_worst(self, seconds: Iterable[float]) -> str:
        """The least and the greatest of these latencies, in round trips."""
        trips = sorted(latency / self.trip_s for latency in seconds)
        return f"{trips[0]:.1f} / {trips[-1]:.1f}"
