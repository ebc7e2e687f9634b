"""The processor time that a piece of work costs all copies of a server, including what it leaves to background threads."""

import collections
import resource
import statistics
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

from nodes import Nodes
from placement import list_shards
from servers import Server
from workloads import chunks, repeat

# A server is at rest while it uses no more than this share of a core beyond its idle rate.
RESTING_SHARE = 0.04
BUSY_S_MAX = 600
# No flush of 10 MiB is quicker than this.
FLUSH_S_MIN = 0.005
# Work that writes so many rows, on all nodes together, is taken for the cause of the flushes and compactions meanwhile.
OWN_FLUSH_ROWS = 250_000


class Cost(NamedTuple):
    seconds: float
    is_disturbed: bool = False
    """Whether the server also did something that may have had another cause, such as a compaction or an election."""


class Meter:
    """`window_s` must be longer than the pauses in the server's background work."""

    def __init__(self, server: Server, window_s: float) -> None:
        self.server, self.window_s = server, window_s
        self.idle_rates = collections.deque((self.sample_rate() for _ in range(20)), maxlen=40)
        self.rested = (time.monotonic(), self.clock())

    def clock(self) -> float:
        """Includes the tools that this process has run, such as `quorate backup`."""
        tools = resource.getrusage(resource.RUSAGE_CHILDREN)
        return self.server.cpu_seconds() + tools.ru_utime + tools.ru_stime

    def sample_rate(self) -> float:
        began, before = time.monotonic(), self.clock()
        time.sleep(self.window_s)
        return (self.clock() - before) / (time.monotonic() - began)

    def is_resting(self, rate: float) -> bool:
        return rate < statistics.fmean(self.idle_rates) + RESTING_SHARE

    def wait_for_rest(self, windows: int) -> None:
        deadline, resting = time.monotonic() + BUSY_S_MAX, 0
        while resting < windows:
            rate = self.sample_rate()
            resting = resting + 1 if self.is_resting(rate) else 0
            if time.monotonic() > deadline:
                sys.exit(f"{self.server.name} is still busy after {BUSY_S_MAX} s without load")
        # The idle rate changes with the number of shards, and with the load on the machine.
        self.idle_rates.append(rate)
        self.rested = (time.monotonic(), self.clock())

    def wait_for_preparations(self) -> None:
        """Mostly there were none, and the server has rested during the turns of the others."""
        since, clock = self.rested
        seconds = time.monotonic() - since
        if seconds > 1 or not self.is_resting((self.clock() - clock) / seconds):
            self.wait_for_rest(windows=1)

    def until_rest(self, work: Callable[[], object]) -> float:
        """The processor time from the start of `work` until the server rests, less what it would have used anyway."""
        began, before = time.monotonic(), self.clock()
        work()
        self.wait_for_rest(windows=2)
        return self.clock() - before - statistics.fmean(self.idle_rates) * (time.monotonic() - began)

    def measure(self, work: Callable[[], object]) -> Cost:
        self.wait_for_preparations()
        return Cost(self.until_rest(work))

    def remark(self) -> str:
        """What a reader of the figures should know about the server's present state."""
        return ""


class State(NamedTuple):
    """Sums over the nodes."""

    rows_written: float
    unflushed_bytes: float
    has_backlog: bool
    events: tuple[float, ...]
    """Changes with a flush, a compaction, an election, a split or a merge."""


class QuorateMeter(Meter):
    """Also waits for followers and garbage collection, and charges for the flush of what stays in the memtables.

    No command forces a flush, and an idle node waits seconds for it. So the price of a flush is measured once.
    """

    def __init__(self, server: Server, nodes: Nodes, binary: str) -> None:
        super().__init__(server, window_s=0.055)
        self.nodes, self.binary = nodes, binary
        self.byte_price = self.price_flush()

    def price_flush(self) -> float:
        """The seconds for each byte of the memtables. It is measured on short rows, and too high for long ones."""
        for _ in range(10):
            self.server.send([["HSET", "flushed", *repeat("field{0} {0}", chunk)] for chunk in chunks(60_000)])
            self.wait_for_rest(windows=2)
            # Otherwise the log has asked for the flush already.
            if (full := self.state()).unflushed_bytes > 10 << 20:
                seconds = self.wait_for_flush(full)
                self.server.send([["FLUSHALL"]])
                # On a busy machine a flush can be lost in the noise.
                if seconds > FLUSH_S_MIN:
                    return seconds / full.unflushed_bytes
        sys.exit(f"the flushes of {self.server.name} cannot be measured: they come too early, or the machine is too busy")

    def wait_for_flush(self, full: State) -> float:
        """Returns its cost."""
        state, seconds, deadline = full, 0.0, time.monotonic() + BUSY_S_MAX
        while state.unflushed_bytes > full.unflushed_bytes / 10:
            spent = self.until_rest(lambda: time.sleep(0.3))
            earlier, state = state, self.state()
            seconds += max(spent, 0) if state.unflushed_bytes < earlier.unflushed_bytes else 0
            if time.monotonic() > deadline:
                sys.exit(f"{self.server.name} does not flush its memtables when it is idle")
        return seconds

    def state(self) -> State:
        sums: dict[str, float] = collections.defaultdict(float)
        applied = collections.defaultdict(set)
        for number in self.nodes.numbers:
            for line in self.nodes.page(number, "metrics").splitlines():
                if line.startswith("quorate_"):
                    series, _, value = line.removeprefix("quorate_").rpartition(" ")
                    sums[series.partition("{")[0]] += float(value)
                    if series.startswith("shard_applied_index"):
                        applied[series].add(value)
        has_backlog = sums["store_sweep_backlog_seconds"] > 0 or any(len(indexes) > 1 for indexes in applied.values())
        events = ("engine_tables_bytes", "store_elections_total", "store_splits_total", "store_merges_total", "store_rows_copied_total")
        return State(sums["store_rows_written_total"], sums["engine_unflushed_bytes"], has_backlog, tuple(sums[name] for name in events))

    def catch_up(self) -> tuple[State, float]:
        """Returns the state once there is no backlog, and the cost until then. Reading the metrics is not part of it."""
        deadline, seconds = time.monotonic() + BUSY_S_MAX, 0.0
        while (state := self.state()).has_backlog:
            seconds += self.until_rest(lambda: None)
            if time.monotonic() > deadline:
                sys.exit(f"{self.server.name} still has a backlog after {BUSY_S_MAX} s without load")
        return state, seconds

    def measure(self, work: Callable[[], object]) -> Cost:
        self.wait_for_preparations()
        before, _ = self.catch_up()
        seconds = self.until_rest(work)
        after, late_seconds = self.catch_up()
        # Negative if the work has paid for the flush of more than it leaves.
        owed_seconds = (after.unflushed_bytes - before.unflushed_bytes) * self.byte_price
        is_disturbed = after.events != before.events and after.rows_written - before.rows_written < OWN_FLUSH_ROWS
        return Cost(seconds + late_seconds + owed_seconds, is_disturbed)

    def remark(self) -> str:
        shards = [shard for shard in list_shards(self.binary, self.nodes) if shard.slots]
        led = sum(shard.leader is not None and self.nodes.port(shard.leader) == self.server.port(0) for shard in shards)
        return (
            f"Shards of database 0 on {self.server.name} by now: {len(shards)}, of which the client's node leads {led}."
            f" A flush is charged with {self.byte_price * 1e9:.1f} ns a byte."
        )
