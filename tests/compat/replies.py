#!/usr/bin/env python3
"""Data of every type that an earlier release stored, and its backup file, must give the same replies in this one.

usage: replies.py QUORATE                  check every folder in releases/ that has replies.json.xz
       replies.py QUORATE --record COMMIT  write such a folder with the binary of that commit

The data has small and large collections, streams with pending entries, deadlines, three databases, a script and a user. Two workers
wrote it; one half lies in tables, the other only in the logs of nodes that were killed.
"""

import contextlib
import hashlib
import json
import lzma
import os
import pathlib
import random
import signal
import subprocess
import sys
import tarfile
import tempfile
import time

from check import RELEASES, Client

SCRIPT = "return redis.call('HLEN', KEYS[1])"
DATABASES, HALVES, SIZES = (0, 1, 9), ("tables", "log"), (5, 1500)


@contextlib.contextmanager
def cluster(binary, data, workers, kill=False):
    port = random.randrange(10000, 17000)
    with tempfile.NamedTemporaryFile("w") as log:
        dev = subprocess.Popen(
            [binary, "dev", "--data", data, "--base-port", str(port)],
            stdout=log,
            stderr=log,
            env=dict(os.environ, QUORATE_WORKERS=str(workers)),
        )
        try:
            end = time.time() + 120
            while "\nready after" not in (said := pathlib.Path(log.name).read_text()):
                if dev.poll() is not None or time.time() > end:
                    sys.exit(f"not ready: {said}")
                time.sleep(0.2)
            yield port
            if kill:
                for pid in subprocess.check_output(["pgrep", "-P", str(dev.pid)]).split():
                    os.kill(int(pid), signal.SIGKILL)
        finally:
            dev.terminate()
            dev.wait(60)


def writes(k, n):
    members = [f"member-{i:05}" for i in range(n)]
    yield "SET", f"{k}:string", k * n, "PXAT", 4102444800000
    yield "HSET", f"{k}:hash", *(x for m in members for x in (m, m[::-1]))
    yield "PEXPIREAT", f"{k}:hash", 4102444800001
    yield "RPUSH", f"{k}:list", *members
    yield "LPOP", f"{k}:list"
    yield "LINSERT", f"{k}:list", "BEFORE", members[3], "between"
    yield "SADD", f"{k}:old", *members
    yield "RENAME", f"{k}:old", f"{k}:set"
    yield "ZADD", f"{k}:zset", *(x for i, m in enumerate(members) for x in (i * 37 % 101 - 50, m))
    yield "SADD", f"{k}:gone", *members
    yield "DEL", f"{k}:gone"
    yield "SETBIT", f"{k}:bits", n * 1000, 1
    yield "PFADD", f"{k}:hll", *members
    for i, m in enumerate(members[:300]):
        yield "XADD", f"{k}:stream", f"{i + 1}-1", "field", m
    yield "XGROUP", "CREATE", f"{k}:stream", "group", 0
    yield "XREADGROUP", "GROUP", "group", "reader", "COUNT", 4, "STREAMS", f"{k}:stream", ">"
    yield "XACK", f"{k}:stream", "group", "2-1"


def questions(k):
    """The writes among them show that old data can be changed, too."""
    return [
        line.replace("K:", f"{k}:").split()
        for line in (
            "GET K:string",
            "PEXPIRETIME K:string",
            "HKEYS K:hash",
            "HVALS K:hash",
            "HGET K:hash member-00004",
            "PEXPIRETIME K:hash",
            "LRANGE K:list 0 -1",
            "SMEMBERS K:set",
            "ZRANGE K:zset 0 -1 WITHSCORES",
            "ZRANK K:zset member-00004",
            "ZCOUNT K:zset 0 20",
            "EXISTS K:gone K:old",
            "BITPOS K:bits 1",
            "PFCOUNT K:hll",
            "XRANGE K:stream - +",
            "XPENDING K:stream group",
            "ZADD K:zset 7 new",
            "ZRANK K:zset new",
            "LREM K:list 1 between",
            "LINDEX K:list 2",
            "SETBIT K:bits 3 1",
            "GET K:bits",
            "XREADGROUP GROUP group other COUNT 1 STREAMS K:stream >",
        )
    ]


def fill(port, half):
    client = Client(port)
    for database in DATABASES:
        client("SELECT", database)
        for n in SIZES:
            commands = list(writes(f"{{{half}{n}}}", n + database))
            for command in commands:
                client.send(*command)
            for _ in commands:
                client.reply()


def replies(port, whole):
    """A digest of each reply. `whole` also asks for what a backup does not hold."""
    asked = []
    for database in DATABASES:
        asked += [["SELECT", str(database)], ["DBSIZE"]]
        asked += [q for half in HALVES for n in SIZES for q in questions(f"{{{half}{n}}}")]
    if whole:
        asked += [
            ["EVALSHA", hashlib.sha1(SCRIPT.encode()).hexdigest(), "1", "{log5}:hash"],
            ["AUTH", "shop", "example"],
            ["ACL", "WHOAMI"],
        ]
    client, found = Client(port), {}
    for number, command in enumerate(asked):
        reply = client(*command)
        if command[0] in ("HKEYS", "HVALS", "SMEMBERS"):
            reply.sort()
        found[f"{number}: {' '.join(command)}"] = hashlib.sha256(repr(reply).encode()).hexdigest()[:16]
    return found


def record(binary, folder, scratch):
    folder.mkdir(exist_ok=True)
    data = f"{scratch}/data"
    with cluster(binary, data, 2) as port:
        fill(port, "tables")
        Client(port)("SCRIPT", "LOAD", SCRIPT)
        Client(port)("ACL", "SETUSER", "shop", "on", ">example", "~cart:*", "+@all")
    with cluster(binary, data, 2, kill=True) as port:
        fill(port, "log")
        subprocess.run([binary, "backup", f"{scratch}/backup", "-p", str(port)], check=True)
    for log in pathlib.Path(data).glob("*.log"):
        log.unlink()
    subprocess.run(["tar", "-C", scratch, "-I", "xz -1", "-cf", folder / "types.txz", "data", "backup"], check=True)
    # The expected replies come from a cluster that was never stopped.
    with cluster(binary, f"{scratch}/reference", 1) as port:
        for half in HALVES:
            fill(port, half)
        Client(port)("SCRIPT", "LOAD", SCRIPT)
        Client(port)("ACL", "SETUSER", "shop", "on", ">example", "~cart:*", "+@all")
        (folder / "replies.json.xz").write_bytes(lzma.compress(json.dumps(replies(port, True)).encode()))


def check(binary, folder, scratch):
    expected = json.loads(lzma.decompress((folder / "replies.json.xz").read_bytes()))
    with tarfile.open(folder / "types.txz") as packed:
        packed.extractall(scratch)
    with cluster(binary, f"{scratch}/data", 1) as port:
        opened = replies(port, True)
    with cluster(binary, f"{scratch}/restored", 1) as port:
        subprocess.run([binary, "restore", f"{scratch}/backup", "-p", str(port)], check=True, stdout=subprocess.DEVNULL)
        restored = replies(port, False)
    wrong = [
        f"{name} {q}" for name, found in (("directory", opened), ("backup", restored)) for q in found if found[q] != expected[q]
    ]
    print(f"{folder.name}: {len(wrong)} of {len(opened) + len(restored)} replies differ", *wrong[:5], sep="; ")
    return not wrong


def main():
    binary, good = os.path.abspath(sys.argv[1]), True
    if sys.argv[2:3] == ["--record"]:
        with tempfile.TemporaryDirectory() as scratch:
            return record(binary, RELEASES / sys.argv[3], scratch)
    for path in sorted(RELEASES.glob("*/replies.json.xz")) or sys.exit("nothing is recorded"):
        with tempfile.TemporaryDirectory() as scratch:
            good &= check(binary, path.parent, scratch)
    sys.exit(not good)


if __name__ == "__main__":
    main()
