"""Which node leads which shard. That decides which commands are forwarded, so a benchmark waits until it stays the same."""

import dataclasses
import json
import subprocess
import sys
import time

from nodes import Nodes

SLOTS = 16384


@dataclasses.dataclass(frozen=True)
class Shard:
    id: int
    leader: int | None
    slots: range
    """The hash slots of database 0 that it holds. Empty for the controller, the coordinator and ordered keys."""
    is_coordinator: bool


def list_shards(binary: str, nodes: Nodes) -> list[Shard]:
    shards = []
    for row in json.loads(subprocess.check_output([binary, "ctl", "shards", "--json", "--endpoints", nodes.endpoints()])):
        has_slots = row["first-slot"] is not None and not row.get("key-space")
        slots = range(row["first-slot"], row["last-slot"] + 1) if has_slots else range(0)
        shards.append(Shard(row["shard"], row["leader"], slots, row.get("key-space") == "coordinator"))
    return shards


def wait_for_stable_leaders(binary: str, nodes: Nodes) -> list[Shard]:
    """Returns the shards once all have a leader, and none has changed it for three seconds."""
    shards = list_shards(binary, nodes)
    for _ in range(40):
        time.sleep(3)
        earlier, shards = shards, list_shards(binary, nodes)
        # The list lacks the shards that have not reported to the controller yet.
        if shards == earlier and sum(len(shard.slots) for shard in shards) == SLOTS and all(shard.leader for shard in shards):
            return shards
    sys.exit(f"the leaders have kept moving for two minutes: {shards}")
