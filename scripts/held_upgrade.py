"""The part of `rolling-upgrade --hold` that takes a cluster forward, back and forward again, and then finishes the upgrade."""

import functools
import itertools
import json
import os
import random
import re
import subprocess
from collections.abc import Callable
from typing import Any

from nodes import until
from reference import ask
from regions import Cluster

# The old release gets the hold too. With short logs, a node that was down needs a snapshot.
SETTINGS = {
    "QUORATE_HOLD_UPGRADES": "on",
    "QUORATE_LOG_RETENTION_BYTES_PER_SHARD": "64KiB",
    "QUORATE_WORKERS": "2",
    # The checks name the first shards by their ids, which an automatic merge would change in a slow run.
    "QUORATE_MERGE_AFTER_S": "0",
}
FAR_MS = 4102444800000
# Each round writes these once, with its own key in place of K. They may be repeated. Then come a read and its reply.
KINDS: list[tuple[str, str, Any]] = [
    (f"SET K text PXAT {FAR_MS}", "PEXPIRETIME K", FAR_MS),
    (f"HSET K field 1;HPEXPIREAT K {FAR_MS} FIELDS 1 field", "HPEXPIRETIME K FIELDS 1 field", [FAR_MS]),
    ("DEL K;RPUSH K a b", "LRANGE K 0 -1", [b"a", b"b"]),
    ("SADD K 2 1", "SORT K", [b"1", b"2"]),
    ("ZADD K 0.5 half", "ZRANGEBYSCORE K 0.5 0.5", [b"half"]),
    ("GEOADD K 13.4 52.5 place", "GEOSEARCH K FROMLONLAT 13.4 52.5 BYRADIUS 1 km", [b"place"]),
    ("PFADD K a b c", "PFCOUNT K", 3),
    ("SETBIT K 1000000 1", "BITPOS K 1", 1000000),
    ("DEL K;XADD K 1-1 f v;XGROUP CREATE K g 0;XREADGROUP GROUP g c STREAMS K >", "XPENDING K g", [1, b"1-1", b"1-1", [[b"c", b"1"]]]),
    ("SELECT 5;SET K five", "SELECT 5;GET K", b"five"),
    ("RAW PUT K raw", "RAW GET K", b"raw"),
    ("ACL SETUSER K on nopass ~a* +@read -@dangerous +quorate|status", "ACL DRYRUN K GET a", b"OK"),
]


class HeldUpgrade:
    """`retry` runs commands until their outcome is known, and `await_progress` waits until the load has gone on."""

    def __init__(self, cluster: Cluster, given: Any, retry: Callable[..., Any], await_progress: Callable[[], None]) -> None:
        self.cluster, self.old, self.new, self.old_version = cluster, given.old, given.new, given.old_version
        self.retry, self.await_progress = functools.partial(retry, cluster), await_progress
        self.rounds = 0
        self.first_slots = itertools.count(100, 100)

    def run(self) -> None:
        self.cluster.split("txn", [b"0:5"])
        self.write_round()
        for binary, what in ((self.new, "forward"), (self.old, "back"), (self.new, "forward again")):
            for number in self.cluster.numbers:
                self.replace(number, binary)
                # Once all nodes are back, there is no upgrade to refuse.
                if binary == self.old and number != self.cluster.numbers[-1]:
                    self.expect_refusal(r"1(, \d)* runs? an older release")
            self.split()
            self.check_rounds()
            if binary == self.new:
                self.check_held()
            print(f"{what}: {self.rounds} rounds of all kinds of data are there", flush=True)
        self.finish()
        self.check_rounds()

    def replace(self, number: int, binary: str) -> None:
        """Node 2 is killed, so that the other release replays its log. The others stop in order, and flush their engines."""
        self.await_progress()
        address = f"127.0.0.1:{self.cluster.port(number)}"
        asked = self.ctl("may-stop", "--wait", "120", endpoints=address)
        assert asked.returncode == 0, asked
        process = self.cluster.processes[number]
        process.kill() if number == 2 else process.terminate()
        process.wait(60)
        self.write_round()
        self.cluster.serve(binary, number)
        until(f"node {number} installs a snapshot", lambda: self.metric(number, "store_snapshots_installed_total"))
        until(f"node {number} has tables", lambda: self.metric(number, "engine_tables_bytes"))

    def write_round(self) -> None:
        self.rounds += 1
        for nth, (write, _, _) in enumerate(KINDS):
            self.retry(self.of_round(write, self.rounds, nth))
        library = f"#!lua name=lib{self.rounds}\nredis.register_function('f{self.rounds}', function() return {self.rounds} end)"
        self.retry(("FUNCTION", "LOAD", "REPLACE", library))
        key, start = f"0:{self.rounds}", self.retry("TXN TIMESTAMP")
        self.retry(f"TXN PREWRITE {start} 600000 {key} PUT {key} txn")
        self.retry(f"TXN COMMIT {start} {self.retry('TXN TIMESTAMP')} {key}")
        for nth in range(8):
            self.retry(("SET", f"{{bulk}}{self.rounds}:{nth}", self.bulk(self.rounds, nth)))

    def check_rounds(self) -> None:
        for number in range(1, self.rounds + 1):
            for nth, (_, read, expected) in enumerate(KINDS):
                reply = self.retry(self.of_round(read, number, nth))
                assert reply == expected, (number, read, reply)
            assert self.retry(f"FCALL f{number} 0") == number
            assert self.retry(f"TXN GET {self.retry('TXN TIMESTAMP')} 0:{number}") == b"txn"
            assert all(self.retry(f"GET {{bulk}}{number}:{nth}") == self.bulk(number, nth) for nth in range(8)), number

    @staticmethod
    def of_round(commands: str, number: int, nth: int) -> str:
        return re.sub(r"\bK\b", f"0:{number}:{nth}", commands)

    @staticmethod
    def bulk(number: int, nth: int) -> bytes:
        return random.Random(number * 100 + nth).randbytes(60_000 if nth else 300_000)

    def split(self) -> None:
        """Cuts the next hundred slots off the first shard, and splits the raw keys."""
        slot = 2000 - next(self.first_slots)

        def has_border() -> bool:
            # The scheduler may have split the first shard too, because it is busy.
            for shard in json.loads(self.ctl("shards", "--json").stdout or "[]"):
                if shard["first-slot"] is not None and shard["first-slot"] <= slot <= shard["last-slot"]:
                    return shard["first-slot"] == slot or self.cluster.attempt("SPLIT", shard["shard"], slot)
            return False

        until("a split", has_border)
        until("a split of raw keys", lambda: self.cluster.attempt("SPLIT", "raw", f"0:{self.rounds}"))

    def check_held(self) -> None:
        until(lambda: f"all is well: {self.ctl('status').stdout}", lambda: self.ctl("status").returncode == 0)
        # A peer's release is known once it has connected, which a node that has just joined may not have done yet.
        pairs = list(itertools.permutations(self.cluster.processes, 2))
        until("all nodes are connected", lambda: all(self.is_connected(*pair) for pair in pairs))
        status = json.loads(self.ctl("status", "--json").stdout)
        assert (status["upgrade-held"], status["cluster-version"]) == (True, self.old_version), status
        for number in self.cluster.processes:
            node = self.cluster.status(number)["node"]
            assert node["upgrade_held"] and self.metric(number, "cluster_upgrade_held_bool"), node
            assert {peer["version"] for peer in node["peers"]} == set(status["versions"]), node["peers"]
            assert b"quorate_cluster_version_held:1" in ask(self.cluster.port(number), "INFO", "server")

    def finish(self) -> None:
        """A fourth node joins without the setting. Alone in its group, it gets no replica, and so sees no entry of the switch."""
        os.environ.update(QUORATE_GROUP="9", QUORATE_HOLD_UPGRADES="off")
        self.cluster.join(self.new, 4)
        until("the new node learns of the hold", lambda: self.metric(4, "cluster_upgrade_held_bool"))
        self.check_held()
        self.cluster.stop(4)
        until("node 4 is missed", lambda: not any(self.is_connected(number, 4) for number in self.cluster.numbers))
        self.expect_refusal("store 4 is not connected")
        self.cluster.join(self.new, 4)
        self.check_held()
        del os.environ["QUORATE_GROUP"]
        os.environ.update(SETTINGS)

        for changed in (True, False):
            finished = self.ctl("finish-upgrade", "--json")
            assert finished.returncode == 0 and json.loads(finished.stdout)["changed"] == changed, finished
        for number in self.cluster.processes:
            assert ask(self.cluster.port(number), "MSETEX", 1, "newer", 1) == b":1\r\n"
        assert not json.loads(self.ctl("status", "--json").stdout)["upgrade-held"]
        self.cluster.stop(4)

        self.cluster.processes[3].terminate()
        self.cluster.processes[3].wait(60)
        self.cluster.start(self.old, only=3)
        assert self.cluster.processes[3].wait(60) != 0
        refusal = self.cluster.log(3).splitlines()[-1]
        assert "newer" in refusal, refusal
        print(f"finished; the old release says: {refusal}", flush=True)
        self.cluster.serve(self.new, 3)

    def expect_refusal(self, reason: str) -> None:
        refused = self.ctl("finish-upgrade")
        assert refused.returncode == 1 and re.search(reason, refused.stderr), refused

    def is_connected(self, number: int, peer: int) -> bool:
        return any(row["store"] == peer and row["connected"] for row in self.cluster.status(number)["node"]["peers"])

    def ctl(self, *words: str, endpoints: str = "") -> subprocess.CompletedProcess[str]:
        command = [self.new, "ctl", "--endpoints", endpoints or self.cluster.endpoints(), *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def metric(self, number: int, name: str) -> float:
        found = re.search(rf"^quorate_{name} (\S+)", self.cluster.page(number, "metrics"), re.MULTILINE)
        return float(found[1]) if found else 0
