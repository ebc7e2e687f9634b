#!/usr/bin/env python3
"""An archive of a release from 9b53e9f on, and its data directories after merges and a database's move, must give the same replies.

usage: archives.py QUORATE                  check every folder in releases/ that has archives.json
       archives.py QUORATE --record COMMIT  write its files with the binary of that commit

The data is that of spaces.py. One half is in the archive's base, the other in its changes. The archive is also continued.
"""

import datetime
import json
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import time

from check import RELEASES, Client
from replies import cluster
from spaces import LIBRARY, fill, replies, run


def record(binary, folder, scratch):
    with cluster(binary, f"{scratch}/data", 2, kill=True) as port:
        Client(port)("FUNCTION", "LOAD", LIBRARY)
        fill(Client(port), "tables")
        run(binary, port, "ctl split --key-space raw --key m")
        archiver = subprocess.Popen([binary, "archive", f"{scratch}/archive", "-p", str(port)], stdout=subprocess.DEVNULL)
        try:
            time.sleep(15)
            for change in ("merge --slot 4096", "merge --key-space raw --key m", "database 3 --own-shard"):
                run(binary, port, f"ctl {change}")
            fill(Client(port), "log")
            time.sleep(10)
            moment = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
            time.sleep(20)
        finally:
            archiver.terminate()
            archiver.wait(60)
        (folder / "archives.json").write_text(json.dumps({"at": moment, "replies": replies(port)}, indent=0) + "\n")
    for log in pathlib.Path(scratch, "data").glob("*.log"):
        log.unlink()
    subprocess.run(["tar", "-C", scratch, "-I", "xz -1", "-cf", folder / "archives.txz", "data", "archive"], check=True)


def continue_archive(binary, port, archive):
    """Archives one more write. The time without an archiver must leave no hole."""
    client = Client(port)
    client("SELECT", 5)
    client("SET", "later", "written")
    # A restore ends before the millisecond that it names, and a fast write is acknowledged within its own.
    time.sleep(0.002)
    restore = [binary, "restore", archive, "--at", str(time.time()), "--database", "5", "--dry-run", "-p", str(port)]
    # The recorded time must stay within the retention, however old the release gets.
    archiver = subprocess.Popen([binary, "archive", archive, "--retention", "36500d", "-p", str(port)], stdout=subprocess.DEVNULL)
    try:
        end = time.time() + 120
        while (tried := subprocess.run(restore, capture_output=True, text=True, check=False)).returncode:
            if archiver.poll() is not None or time.time() > end:
                sys.exit(f"the archive is not continued: {tried.stderr}")
            time.sleep(1)
    finally:
        archiver.terminate()
        archiver.wait(60)
    subprocess.run([binary, "backup", "verify", archive, "--fail-on-holes"], check=True, stdout=subprocess.DEVNULL)


def check(binary, folder, scratch):
    recorded = json.loads((folder / "archives.json").read_text())
    expected = recorded["replies"]
    with tarfile.open(folder / "archives.txz") as packed:
        packed.extractall(scratch)
    with cluster(binary, f"{scratch}/data", 1) as port:
        opened = replies(port)
        continue_archive(binary, port, f"{scratch}/archive")
    with cluster(binary, f"{scratch}/restored", 1) as port:
        run(binary, port, f"restore {scratch}/archive --at {recorded['at']}")
        restored = replies(port)
        run(binary, port, f"restore {scratch}/archive --database 5")
        client = Client(port)
        client("SELECT", 5)
        if client("STRLEN", "later") != len("written"):
            sys.exit("the continued archive lacks the later write")
    wrong = [
        f"{name} {q}"
        for name, found in (("directory", opened), ("archive", restored))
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
    for path in sorted(RELEASES.glob("*/archives.json")) or sys.exit("nothing is recorded"):
        with tempfile.TemporaryDirectory() as scratch:
            good &= check(binary, path.parent, scratch)
    sys.exit(not good)


if __name__ == "__main__":
    main()
