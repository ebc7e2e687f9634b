#!/usr/bin/env python3
"""JSON documents and Bloom filters that releases from ea5057e3 on have stored must give the same replies in this one.

usage: documents.py QUORATE                  check every folder in releases/ that has documents.json
       documents.py QUORATE --record COMMIT  write its files with the binary of that commit

One half lies in tables. The other is only in the logs of killed nodes, as changes by paths and conditions, which a later release
must replay with the same result. Two shards are merged in between. The data directory, a backup and an archive are checked.
"""

import datetime
import hashlib
import json
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import time

from check import RELEASES, Client
from replies import HALVES, cluster
from spaces import run

SIZES = (3, 600)


def fill(client, half):
    for n in SIZES:
        items = [{"name": f"item-{i}-é", "price": i / 7, "count": 2**53 + i, "tags": ["a", None, True]} for i in range(n)]
        document, members = f"{half}:document{n}", f"{half}:filter{n}"
        client("JSON.SET", document, "$", json.dumps({"z": 1e21, "items": items, "a": {}}))
        client("JSON.NUMMULTBY", document, "$.items[?(@.price > 0.2)].price", 1.1)
        client("JSON.STRAPPEND", document, '$.items[?(@.name =~ "-1")].name', '"!"')
        client("JSON.DEL", document, "$.items[::2].tags[0]")
        client("JSON.MERGE", document, "$.a", '{"b": {"c": -0.0}, "d": null}')
        client("BF.MADD", members, *range(n * 3))
        client("BF.RESERVE", f"{members}:large", 0.001, 100_000)
        client("BF.MADD", f"{members}:large", *range(n))


def replies(port):
    client, found = Client(port), {}
    for half in HALVES:
        for n in SIZES:
            found[f"{half} document {n}"] = client("JSON.GET", f"{half}:document{n}")
            for members in (f"{half}:filter{n}", f"{half}:filter{n}:large"):
                found[members] = client("BF.INFO", members), client("BF.MEXISTS", members, *range(4000))
    assert all(found.values())
    return {name: hashlib.sha256(repr(reply).encode()).hexdigest()[:16] for name, reply in found.items()}


def record(binary, folder, scratch):
    data = f"{scratch}/data"
    with cluster(binary, data, 2) as port:
        fill(Client(port), "tables")
    with cluster(binary, data, 2, kill=True) as port:
        archiver = subprocess.Popen([binary, "archive", f"{scratch}/archive", "-p", str(port)], stdout=subprocess.DEVNULL)
        time.sleep(20)
        run(binary, port, "ctl merge --slot 4096")
        fill(Client(port), "log")
        time.sleep(3)
        moment = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
        time.sleep(5)
        archiver.terminate()
        assert archiver.wait(60) == 0
        run(binary, port, f"backup {scratch}/backup")
        (folder / "documents.json").write_text(json.dumps({"at": moment, "replies": replies(port)}, indent=0) + "\n")
    for log in pathlib.Path(data).glob("*.log"):
        log.unlink()
    subprocess.run(["tar", "-C", scratch, "-I", "xz -1", "-cf", folder / "documents.txz", "data", "backup", "archive"], check=True)


def check(binary, folder, scratch):
    recorded, wrong = json.loads((folder / "documents.json").read_text()), []
    with tarfile.open(folder / "documents.txz") as packed:
        packed.extractall(scratch)
    for name, restore in (("data", None), ("from-backup", "backup"), ("from-archive", f"archive --at {recorded['at']}")):
        with cluster(binary, f"{scratch}/{name}", 1) as port:
            if restore:
                run(binary, port, f"restore {scratch}/{restore}")
            wrong += [f"{name} {question}" for question, reply in replies(port).items() if reply != recorded["replies"][question]]
    print(f"{folder.name}: {len(wrong)} of {3 * len(recorded['replies'])} replies differ", *wrong[:5], sep="; ")
    return not wrong


def main():
    binary, good = os.path.abspath(sys.argv[1]), True
    if sys.argv[2:3] == ["--record"]:
        with tempfile.TemporaryDirectory() as scratch:
            return record(binary, RELEASES / sys.argv[3], scratch)
    for path in sorted(RELEASES.glob("*/documents.json")) or sys.exit("nothing is recorded"):
        with tempfile.TemporaryDirectory() as scratch:
            good &= check(binary, path.parent, scratch)
    sys.exit(not good)


if __name__ == "__main__":
    main()
