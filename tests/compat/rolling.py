#!/usr/bin/env python3
"""A cluster is upgraded node by node, from one binary to another, while clients write.

usage: rolling.py OLD NEW

Three nodes of OLD, twelve clients that append numbered tokens under load; each node is stopped (SIGTERM) and started again with NEW.
No client may see an error, no token may be lost or doubled, and the cluster must serve while two versions are mixed.
"""

import pathlib
import subprocess
import sys
import tempfile
import threading
import time

from check import Client

BASE = 25400
old, new = sys.argv[1:3]
scratch = tempfile.TemporaryDirectory()
peers = ",".join(f"{n}=127.0.0.1:{BASE + 100 + n}" for n in (1, 2, 3))


def start(n, binary):
    args = [
        binary,
        "serve",
        "--data",
        f"{scratch.name}/{n}",
        "--store-id",
        str(n),
        "--bootstrap",
        peers,
        "--bootstrap-token",
        "rolling",
    ]
    for flag, offset in (("--listen", 0), ("--peer", 100), ("--http", 200)):
        args += [flag, f"127.0.0.1:{BASE + offset + n}"]
    with open(f"{scratch.name}/{n}.log", "a") as log:
        return subprocess.Popen(args, stdout=log, stderr=log)


def ready(n, seconds=60):
    end = time.time() + seconds
    while time.time() < end:
        try:
            if Client(BASE + n)("SET", f"ready:{n}", n) == b"OK":
                return
        except OSError:
            time.sleep(0.1)
    sys.exit(f"node {n} does not serve: " + pathlib.Path(f"{scratch.name}/{n}.log").read_text()[-800:])


nodes = {n: start(n, old) for n in (1, 2, 3)}
stop, errors, written = threading.Event(), [], {}


def client(c):
    """Asks another node when its own goes away, as a client library with a list of addresses does."""
    sent, at, connection = 0, c % 3, None
    while not stop.is_set():
        try:
            connection = connection or Client(BASE + 1 + at)
        except OSError:
            at = (at + 1) % 3
            continue
        try:
            connection("ONCE", sessions[c], sent + 1, "APPEND", f"tokens:{c}", f"{sent},")
            sent += 1
        except OSError as error:
            if "closed" not in str(error) and "reset" not in str(error) and "pipe" not in str(error).lower():
                errors.append(f"{time.time() - begin:.1f} s: {error}")
            connection, at = None, (at + 1) % 3
    written[c] = sent


try:
    for n in nodes:
        ready(n)
    sessions = [Client(BASE + 1)("ONCE", "OPEN") for _ in range(12)]
    begin = time.time()
    threads = [threading.Thread(target=client, args=(c,)) for c in range(12)]
    for thread in threads:
        thread.start()
    for n, node in nodes.items():
        time.sleep(3)
        node.terminate()
        node.wait(30)
        nodes[n] = start(n, new)
        ready(n)
    time.sleep(3)
    stop.set()
    for thread in threads:
        thread.join()
    reader, wrong = Client(BASE + 2), []
    for c, sent in written.items():
        if reader("GET", f"tokens:{c}") != "".join(f"{i}," for i in range(sent)).encode():
            wrong.append(c)
    print(f"{sum(written.values())} writes, {len(errors)} errors, {len(wrong)} of 12 lists lost or doubled something")
    print("\n".join(errors[:5]), end="\n" if errors else "")
    sys.exit(bool(errors or wrong))
finally:
    stop.set()
    for node in nodes.values():
        node.terminate()
    for node in nodes.values():
        node.wait(30)
