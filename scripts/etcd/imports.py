"""Imports of a real etcd under random writes, kills and compactions. Each ends with an equal key space, or with an error."""

import base64
import collections
import contextlib
import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from etcd.clusters import Cluster, post

EVERYTHING = {"key": "AA==", "range_end": "AA=="}
MISHAPS = ["nothing", "importer", "importer", "source", "node", "compaction", "compaction"]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def write_once(api: str, chance: random.Random) -> None:
    prefix, lease, kind = chance.choice("abcd"), chance.randint(1, 8), chance.randrange(100)

    def put(number: int, length: int) -> Any:
        return {"key": encoded(f"{prefix}/{number}"), "value": encoded(str(chance.random()).ljust(length)), "lease": lease * (kind % 2)}

    if kind < 8:
        post(f"{api}/lease/grant", {"ID": lease, "TTL": chance.randint(3000, 4000)})
    elif kind < 9:
        post(f"{api}/lease/revoke", {"ID": lease})
    elif kind < 10:
        post(f"{api}/kv/deleterange", {"key": encoded(f"{prefix}/"), "range_end": encoded(f"{prefix}0")})
    elif kind < 30:
        post(f"{api}/kv/txn", {"success": [{"request_put": put(number, 10)} for number in chance.sample(range(5000), 100)]})
    else:
        post(f"{api}/kv/put", put(chance.randrange(3), 1_400_000) if kind == 30 else put(chance.randrange(5000), 100))


@contextlib.contextmanager
def writing(api: str, seed: float) -> Iterator[None]:
    def write() -> None:
        chance = random.Random(seed)
        while not stop.wait(0.005):
            # Leases come and go, and so does the source.
            with contextlib.suppress(OSError):
                write_once(api, chance)

    stop, thread = threading.Event(), threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def contents(api: str, token: str = "") -> Any:
    """Read by etcd's API, so that the check does not rest on `quorate compare`."""
    keys = post(f"{api}/kv/range", EVERYTHING, token)
    leases = post(f"{api}/lease/leases", {}, token).get("leases", [])
    ttls = {lease["ID"]: post(f"{api}/lease/timetolive", lease, token)["grantedTTL"] for lease in leases}
    return keys["header"]["revision"], keys.get("kvs"), ttls


def one_import(source: Cluster, nodes: Cluster, name: str, chance: random.Random) -> str:
    api, ours = (f"http://{side.address(1)}/v3" for side in (source, nodes))
    nodes.run("ctl", "etcd", "create", name)
    nodes.bind(name, ">secret")
    token = post(f"{ours}/auth/authenticate", {"name": name, "password": "secret"})["token"]
    sides = [f"etcd://{source.addresses()}", "--etcd-key-space", name]

    def start() -> subprocess.Popen[str]:
        return subprocess.Popen(nodes.command("import", *sides, "--follow"), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    importer, mishaps, is_early = start(), chance.choices(MISHAPS, k=5), chance.random() < 0.15
    try:
        with writing(api, chance.random()):
            for mishap in mishaps:
                time.sleep(chance.choice([0.03, 0.2, 1.5]) * chance.random())
                if mishap == "importer":
                    importer.kill()
                    importer.communicate()
                    time.sleep(chance.random())
                    importer = start()
                elif mishap == "compaction":
                    revision = int(post(f"{api}/kv/range", {"key": "AA=="})["header"]["revision"])
                    with contextlib.suppress(OSError):
                        post(f"{api}/kv/compaction", {"revision": revision - chance.choice([0, 50, 500])})
                elif mishap != "nothing":
                    side = source if mishap == "source" else nodes
                    side.strike("kill", chance.choice(side.numbers), chance.random())
            time.sleep(0.5)
            if is_early:
                importer.terminate()
                importer.wait()
        importer.terminate()
        said, _ = importer.communicate(timeout=120)
    finally:
        importer.kill()
    outcome = "equal"
    if importer.returncode:
        excuses = {"has compacted": "compaction" in mishaps, "still being written": is_early, "Check the address": "source" in mishaps}
        outcome = next((text for text, holds in excuses.items() if holds and text in said.splitlines()[-1]), "")
        if not outcome:
            sys.exit(f"after {mishaps}, the import fails without a cause: {said}")
        nodes.run("import", *sides, *["--copy-again"] * ("compaction" in mishaps))
    if contents(ours, token) != contents(api):
        sys.exit(f"after {mishaps}, the key space differs: {said}")
    nodes.run("compare", *sides)
    return outcome


def check_imports(source: Cluster, nodes: Cluster, rounds: int, seed: int) -> None:
    print(f"seed {seed}", flush=True)
    chance = random.Random(seed)
    outcomes = collections.Counter(one_import(source, nodes, f"round-{number}", chance) for number in range(rounds))
    print(f"{outcomes.pop('equal', 0)} imports ended equal; these failed, and ended equal when run again: {dict(outcomes)}")
