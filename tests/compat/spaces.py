#!/usr/bin/env python3
"""What releases from 69b3bda on store beyond the data of replies.py must give the same replies in this one.

usage: spaces.py QUORATE                  check every folder in releases/ that has spaces.json
       spaces.py QUORATE --record COMMIT  write its files with the binary of that commit

Ordered keys in several regions, versions, field deadlines, a function, a database with its own shard, and transactions over shards.
One half lies in tables, the other only in the logs of nodes that were killed.
"""

import hashlib
import json
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile

from check import RELEASES, Client
from replies import HALVES, cluster

LIBRARY = "#!lua name=shop\nredis.register_function('size', function(keys) return redis.call('HLEN', keys[1]) end)"


def fill(client, half):
    for side in "az":
        for i in range(40):
            client("RAW", "PUT", f"{side}/{half}/{i:03}", half * i + ".", "CF", ("default", "write")[i % 2])
        for version in range(3):
            keys = [f"{side}/{half}/{i}" for i in range(10)]
            start = client("TXN", "TIMESTAMP")
            changes = [
                x for i, k in enumerate(keys) for x in (("DEL", k) if i == version else ("PUT", k, str(version) * (1 + 90 * i)))
            ]
            client("TXN", "PREWRITE", start, 60000, keys[0], *changes)
            client("TXN", "COMMIT", start, client("TXN", "TIMESTAMP"), *keys)
    for database in (3, 0):
        client("SELECT", database)
        client("MULTI")
        for n in (3, 900):
            client("HSET", f"{half}:hash{n}", *(x for i in range(n) for x in (f"f{i}", i)))
            client("HPEXPIREAT", f"{half}:hash{n}", 4102444800000 + n, "FIELDS", 1, "f1")
        client("MSET", *(x for i in range(30) for x in (f"{half}:{i}", i)))
        client("SETRANGE", f"{half}:long", 300_000 + database, "end")
        client("EXEC")


def scan(client, *command, last=()):
    cursor, pairs = client(*command, *last)
    while cursor is not None:
        cursor, more = client(*command, "FROM", cursor, *last)
        pairs += more
    return pairs


def replies(port):
    client = Client(port)
    found = {f"raw {family}": scan(client, "RAW", "SCAN", last=("CF", family)) for family in ("default", "write")}
    found["txn"] = scan(client, "TXN", "SCAN", client("TXN", "TIMESTAMP"))
    for database in (3, 0):
        client("SELECT", database)
        for half in HALVES:
            for line in (
                "DBSIZE",
                "MGET K:0 K:7 K:29",
                "GET K:long",
                "FCALL size 1 K:hash900",
                "HPEXPIRETIME K:hash3 FIELDS 2 f1 f2",
                "HPEXPIRETIME K:hash900 FIELDS 2 f1 f2",
            ):
                found[f"{database} {half} {line}"] = client(*line.replace("K:", f"{half}:").split())
    assert all(found.values()), [name for name, reply in found.items() if not reply]
    return {name: hashlib.sha256(repr(reply).encode()).hexdigest()[:16] for name, reply in found.items()}


def run(binary, port, line):
    subprocess.run([binary, *line.split(), "-p", str(port)], check=True, stdout=subprocess.DEVNULL)


def record(binary, folder, scratch):
    data = f"{scratch}/data"
    with cluster(binary, data, 2) as port:
        run(binary, port, "ctl database 3 --own-shard")
        Client(port)("FUNCTION", "LOAD", LIBRARY)
        fill(Client(port), "tables")
        for space in ("raw", "txn"):
            run(binary, port, f"ctl split --key-space {space} --key m")
    with cluster(binary, data, 2, kill=True) as port:
        fill(Client(port), "log")
        run(binary, port, f"backup {scratch}/backup")
        (folder / "spaces.json").write_text(json.dumps(replies(port), indent=0) + "\n")
    for log in pathlib.Path(data).glob("*.log"):
        log.unlink()
    subprocess.run(["tar", "-C", scratch, "-I", "xz -1", "-cf", folder / "spaces.txz", "data", "backup"], check=True)


def check(binary, folder, scratch):
    expected = json.loads((folder / "spaces.json").read_text())
    with tarfile.open(folder / "spaces.txz") as packed:
        packed.extractall(scratch)
    with cluster(binary, f"{scratch}/data", 1) as port:
        opened = replies(port)
    with cluster(binary, f"{scratch}/restored", 1) as port:
        run(binary, port, f"restore {scratch}/backup")
        restored = replies(port)
    wrong = [
        f"{name} {q}"
        for name, found in (("directory", opened), ("backup", restored))
        for q in expected
        if found[q] != expected[q]
    ]
    print(f"{folder.name}: {len(wrong)} of {2 * len(expected)} replies differ", *wrong[:5], sep="; ")
    return not wrong


def main():
    binary, good = os.path.abspath(sys.argv[1]), True
    if sys.argv[2:3] == ["--record"]:
        with tempfile.TemporaryDirectory() as scratch:
            return record(binary, RELEASES / sys.argv[3], scratch)
    for path in sorted(RELEASES.glob("*/spaces.json")) or sys.exit("nothing is recorded"):
        with tempfile.TemporaryDirectory() as scratch:
            good &= check(binary, path.parent, scratch)
    sys.exit(not good)


if __name__ == "__main__":
    main()
