#!/usr/bin/env python3
"""Log entries of an earlier release must replay in this one to the same bytes, although their commands were revised since.

usage: logs.py QUORATE                  check every folder in releases/ that has logs.json.xz
       logs.py QUORATE --record COMMIT  write its files with the binary of that commit

The three nodes of a recording stand at different positions, which `quorate debug` confirms when it is made:

  node 1  was killed. Its logs have all of the commands below, and its engine has none.
  node 2  was stopped at the end. Its engine has what the release itself made of all of them.
  node 3  was stopped halfway. It gets the second half from a leader.

So if all replicas reach the same digest, this release has applied each entry as the earlier one did. The replies to reads, and
to retries of ONCE until its sessions expire, must also be those that the release gave. A release simply refuses the commands that
it does not have.
"""

import hashlib
import json
import lzma
import os
import pathlib
import shlex
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from check import RELEASES, Client
from replies import cluster

type Command = list[Any]

SESSION_TTL_S = 30 * 86400  # The most that a node allows.
SLOTS = (3300, 15495)  # Those of the tags `b` and `a`, which all keys have. They are in different shards.
SCRIPT = "return redis.pcall(unpack(ARGV))"

# The ways into a log, each with the size of its collections. Large ones have a row for each element, and other encodings in
# releases before 0.1.2. Scripts and transactions over shards log those rows, not their commands.
WAYS = (("plain", 9), ("plain", 300), ("once", 9), ("multi", 9), ("script", 300), ("shards", 300))

# K: stands for the prefix of a key, and L: for one that may be in another shard. The reads are here because a transaction
# takes them into the log.
CHANGES = """
SET K:text 10 PXAT 4102444800000
SET K:short gone PX 1
APPEND K:text 0
INCRBY K:text 5
INCRBYFLOAT K:float 0.1
GETEX K:text PXAT 4102444800001
CAS K:text 105 106
MSET K:one 1 L:other 2
DEL K:one L:absent
SETRANGE K:long 70000 middle
SETBIT K:long 9 1
BITOP XOR L:bits K:long K:text
BITOP DIFF L:bits2 K:long K:text
BITCOUNT K:long -1 -5
BITPOS K:absent 0 1 2 BIT
OBJECT ENCODING K:set
OBJECT ENCODING K:list
OBJECT IDLETIME K:text
LPOP K:list 2
RPOP K:list
LMPOP 1 K:list LEFT COUNT 1
LMOVE K:list L:moved LEFT RIGHT
BLPOP K:list 1
BRPOPLPUSH K:list L:moved 1
LPOS K:list m0005 RANK -9223372036854775808
SORT K:list ALPHA DESC LIMIT 0 4 STORE L:sorted
SORT K:set BY nosort STORE L:unsorted
SORT K:ties BY nosort LIMIT 0 4 STORE L:tied
SORT K:numbers STORE L:numeric
SPOP K:set
SPOP K:set 3
SRANDMEMBER K:set -3
SSCAN K:set 0 COUNT 3
SMEMBERS K:numbers
SUNIONSTORE L:union K:set K:numbers
SINTERSTORE L:common K:set L:union
SDIFFSTORE L:rest L:union K:set
HRANDFIELD K:hash -3
HSCAN K:hash 0 COUNT 3 NOVALUES
HPEXPIREAT K:hash 4102444800000 FIELDS 1 m0001
HSETEX K:hash XX FIELDS 1 m0002 new
ZADD K:zset 0.1 m0001 1e17 new
ZINCRBY K:zset 0.2 m0001
ZRANK K:zset m0001 WITHSCORE
ZRANDMEMBER K:zset -3 WITHSCORES
ZSCAN K:zset 0 COUNT 3
ZRANGE K:ties 0 1
ZRANGESTORE L:first K:ties 0 2
ZPOPMIN K:ties
ZPOPMAX K:ties
ZMPOP 1 K:ties MIN
BZPOPMIN K:ties 1
ZREMRANGEBYRANK K:ties 1 1
ZREMRANGEBYSCORE K:zset -50 -45
ZREMRANGEBYLEX K:ties - (m0002
ZADD K:a 0.1 x 1 y 1 z
ZADD K:b 0.2 x inf y
ZADD K:c 0.3 x
ZUNIONSTORE L:sums 3 K:a K:b K:c
ZINTERSTORE L:products 2 K:a K:b WEIGHTS 1 0
ZUNIONSTORE L:counts 2 K:a K:b AGGREGATE COUNT
GEOADD K:places 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
GEOPOS K:places Palermo
GEOSEARCHSTORE L:near K:places FROMLONLAT 15 37 BYRADIUS 200 km STOREDIST
GEORADIUS K:places 15 37 200 km STOREDIST L:radius
XGROUP CREATE K:stream group 0
XGROUP CREATECONSUMER K:stream group idle
XREADGROUP GROUP group reader COUNT 2 STREAMS K:stream >
XTRIM K:stream MINID 4
XDEL K:stream 6-1
XREADGROUP GROUP group reader COUNT 1 STREAMS K:stream >
XREADGROUP GROUP group empty STREAMS K:stream 0
XCLAIM K:stream group nobody 9999999 4-1
XAUTOCLAIM K:stream group nobody2 9999999 4
XAUTOCLAIM K:stream group taker 0 0
XADD K:stream MAXLEN 5 * field value
XADD K:stream IDMP producer 1 * field value
XGROUP CREATE K:stream late $ ENTRIESREAD 1000
XSETID K:stream 9999999999999-1
XREAD COUNT 1 STREAMS K:stream +
XINFO GROUPS K:stream
XINFO STREAM K:stream FULL COUNT 1
JSON.SET K:json $.new '{"a":[1,2.0],"b":[1.0,2]}'
JSON.DEL K:json '$.numbers[*][?(@>1)]'
JSON.DEL K:json '$.items[?(@.tags[*]=="b")]'
JSON.SET K:json '$[?(@.a==@.b)].a' true
JSON.NUMMULTBY K:json '$.items[?(@.price>0.5)].price' 1.1
JSON.STRAPPEND K:json '$.items[?(@.name=~"3$")].name' '"!"'
JSON.ARRPOP K:json $.items
JSON.MERGE K:json $.new '{"b":null}'
JSON.MSET K:json $.pair '{"x":1}' K:json $.pair.x 2 L:json2 $ []
BF.RESERVE K:filter 0.001 20000
BF.ADD K:filter one
BF.MADD K:filter two three
BF.INSERT L:filter2 CAPACITY 2 ITEMS a b c
COPY K:zset L:copy
RENAME K:hash L:renamed
"""

READS = {
    b"string": "GET {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SORT_RO {} ALPHA",
    b"hash": "HGETALL {}",
    b"zset": "ZRANGE {} 0 -1 WITHSCORES",
    b"stream": "XRANGE {} - +",
    b"ReJSON-RL": "JSON.GET {}",
    b"MBbloom--": "BF.MEXISTS {} one two three a b c absent",
}


class Lenient(Client):
    """Returns errors like other replies, also inside arrays."""

    def reply(self) -> Any:
        return self.file.readline().decode().strip() if self.file.peek(1)[:1] == b"-" else super().reply()


def is_error(reply: Any) -> bool:
    return isinstance(reply, str)


def short(reply: Any) -> str:
    text = repr(reply)
    return text if len(text) <= 60 else hashlib.sha256(text.encode()).hexdigest()[:16]


def wait_for[T](what: str, probe: Callable[[], T | None]) -> T:
    end = time.time() + 60
    while not (found := probe()):
        if time.time() > end:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.1)
    return found


def prefixes(half: str, way: str, size: int) -> tuple[str, str]:
    """What stands for K: and L: in the changes."""
    own = "a" if size < 100 else "b"
    return f"{{{own}}}{half}:{way}{size}:", f"{{{'a' if way == 'shards' else own}}}{half}:{way}{size}:"


def contents(k: str, size: int) -> Iterator[Command]:
    members = [f"m{i:04}" for i in range(size)]
    yield ["RPUSH", f"{k}list", *members]
    yield ["SADD", f"{k}set", *members]
    yield ["SADD", f"{k}numbers", 30, 4, "1e1", 200]
    yield ["HSET", f"{k}hash", *(x for m in members for x in (m, "v"))]
    yield ["ZADD", f"{k}zset", *(x for i, m in enumerate(members) for x in (i * 37 % 101 - 50, m))]
    # The first score index orders long members with a common prefix by a hash.
    ties = [letter * 600 + str(i) for letter in "az" for i in range(8)] + members
    yield ["ZADD", f"{k}ties", *(x for m in ties for x in (0, m))]
    for i in range(9):
        yield ["XADD", f"{k}stream", f"{i + 1}-1", "field", i]
    items = [{"name": f"item{i}", "price": i % 9 / 4, "tags": ["a", "b"][: i % 3]} for i in range(size)]
    yield ["JSON.SET", f"{k}json", "$", json.dumps({"numbers": [1, 2, [1, 2]], "items": items})]


def changes(half: str, way: str, size: int) -> list[Command]:
    k, other = prefixes(half, way, size)
    return [shlex.split(line.replace("K:", k).replace("L:", other)) for line in CHANGES.strip().splitlines()]


def fill(client: Client, half: str) -> None:
    for way, size in WAYS:
        for command in contents(prefixes(half, way, size)[0], size):
            client(*command)


def pop_from_crowded_set(client: Client) -> None:
    """Random picks have changed only for a large set whose members are crowded together in the order of a scan."""
    members = [f"{i:04}" for i in range(4000)]
    if is_error(client("SADD", "{a}crowded", *members)):
        return
    scanned = client("SSCAN", "{a}crowded", 0, "COUNT", 3960)[1]
    client("SREM", "{a}crowded", *scanned)
    for _ in range(20):
        client("SPOP", "{a}crowded")


def change(client: Client, half: str) -> list[tuple[Command, str]]:
    """Sends the changes in all ways. Returns the commands with ONCE that the release has run, and their replies."""
    session, once = client("ONCE", "OPEN").decode(), []
    for way, size in WAYS:
        k = prefixes(half, way, size)[0]
        for seq, command in enumerate(changes(half, way, size), 1):
            if way == "once":
                command = ["ONCE", session, seq, *command]
                reply = client(*command)
                if not is_error(reply) and client(*command) == reply:
                    once.append((command, short(reply)))
            elif way == "script":
                keys = [word for word in command if word.startswith(k)]
                client("EVAL", SCRIPT, len(keys), *keys, *command)
            elif way == "plain" or is_error(client("MULTI")):
                client(*command)
            else:
                client("INCR", prefixes(half, way, size)[1] + "count")
                client(*command)
                client("EXEC")
        client("RESTORE", f"{k}restored", 0, client("DUMP", f"{k}ties") or "")
    return once


def questions(client: Client) -> Iterator[Command]:
    """Reads of every key that the changes may have left."""
    named = {word for half in ("old", "new") for way in WAYS for command in changes(half, *way) for word in command}
    restored = {prefixes(half, *way)[0] + "restored" for half in ("old", "new") for way in WAYS}
    for key in sorted({word for word in named if word.startswith(("{a}", "{b}"))} | restored | {"{a}crowded"}):
        kind = client("TYPE", key)
        yield ["EXISTS", key]
        if kind != b"none":
            yield ["PEXPIRETIME", key]
            yield READS[kind].format(key).split()
        if kind == b"stream" and client("XINFO", "GROUPS", key):
            yield ["XPENDING", key, "group"]


def comparable(command: Command, reply: Any) -> str:
    """Releases differ in how they show the same data: in the digits of scores, and the order of fields and of long members."""
    if command[0] in ("ZRANGE", "HGETALL") and not is_error(reply):
        value = float if command[0] == "ZRANGE" else bytes
        reply = sorted(zip(reply[::2], map(value, reply[1::2]), strict=True))
    return short(reply)


def digests(ports: list[int], shards: list[int]) -> dict[int, list[Any]]:
    """The index, term and digest of each replica of each shard, as soon as all have applied the same entries."""
    clients = [Lenient(port) for port in ports]

    def of(shard: int) -> list[Any] | None:
        found = [client("QUORATE", "DIGEST", shard) for client in clients]
        return found if all(not is_error(one) and one[:2] == found[0][:2] for one in found) else None

    return {shard: wait_for(f"the replicas of shard {shard}", partial(of, shard)) for shard in shards}


def debug(binary: str, what: str, node: str) -> Any:
    return json.loads(subprocess.check_output([binary, "debug", what, "--data", node, "--json"]))


def stop(node: str, how: signal.Signals) -> None:
    """Signals the process that `quorate dev` has started for this directory, and waits for its end."""
    dev = subprocess.check_output(["pgrep", "-P", str(os.getpid()), "-f", " dev "], text=True).strip()

    def pids() -> list[str]:
        return subprocess.run(["pgrep", "-P", dev, "-f", node], capture_output=True, text=True, check=False).stdout.split()

    (pid,) = pids()
    os.kill(int(pid), how)
    wait_for(f"the end of {node}", lambda: not pids())


def wait_for_leaders(client: Client) -> None:
    wait_for("leaders", lambda: all(client("SET", key, 1) == b"OK" for key in ("{a}probe", "{b}probe")))


def record(binary: str, folder: pathlib.Path, scratch: str) -> None:
    data = f"{scratch}/data"
    os.environ["QUORATE_SHARDS"] = "2"
    nodes = [f"{data}/node-{number}" for number in (1, 2, 3)]
    with cluster(binary, data, 1) as port:
        client = Lenient(port)
        fill(client, "old")
        # Engines are flushed when the first transaction over shards creates the coordinator, and when applying takes two ticks.
        for command in (["MULTI"], ["INCR", "{a}probe"], ["INCR", "{b}probe"], ["EXEC"]):
            client(*command)
    os.environ["QUORATE_TICK_MS"] = "200"
    spans = {shard["shard"]: shard["state"] for shard in debug(binary, "shards", nodes[0])["shards"] if shard["state"]["end_slot"]}
    shards = [shard for slot in SLOTS for shard, span in spans.items() if span["start_slot"] <= slot < span["end_slot"]]
    with cluster(binary, data, 1) as port:
        client = Lenient(port)
        wait_for_leaders(client)
        start = digests([port, port + 1, port + 2], shards)
        once = change(client, "old")
        middle = digests([port, port + 1, port + 2], shards)
        stop(nodes[2], signal.SIGTERM)
        wait_for_leaders(client)
        fill(client, "new")
        once += change(client, "new")
        pop_from_crowded_set(client)
        reads = [(command, client(*command)) for command in questions(client)]
        end = digests([port, port + 1], shards)
        stop(nodes[0], signal.SIGKILL)
        stop(nodes[1], signal.SIGTERM)
    refused = [read for read in reads if is_error(read[1])]
    assert not refused, refused[0]
    for log in pathlib.Path(data).glob("*.log"):
        log.unlink()
    for segment in pathlib.Path(data).glob("*/log/*.log"):
        subprocess.run(["fallocate", "--dig-holes", segment], check=True)
    subprocess.run(["tar", "-C", scratch, "--sparse", "-I", "xz -9e", "-cf", f"{scratch}/logs.txz", "data"], check=True)

    found = [{shard["shard"]: shard for shard in debug(binary, "shards", node)["shards"]} for node in nodes]
    for shard in shards:
        applied = [node[shard]["state"]["applied"] for node in found]
        first, half, last = (positions[shard][0][0] for positions in (start, middle, end))
        print(f"shard {shard}: the commands are entries {first + 1} to {last}, and the engines stand at {applied}")
        assert applied[0] <= first < half <= applied[2] < last <= applied[1]
        assert found[0][shard]["log"]["last"] >= last
    recorded = {
        "time": int(time.time()),
        "digests": [shard for shard in debug(binary, "digest", nodes[1]) if shard["shard"] in shards],
        "once": once,
        "reads": [(command, comparable(command, reply)) for command, reply in reads],
    }
    (folder / "logs.txz").write_bytes(pathlib.Path(f"{scratch}/logs.txz").read_bytes())
    (folder / "logs.json.xz").write_bytes(lzma.compress(json.dumps(recorded).encode()))


def faults(binary: str, recorded: dict[str, Any], data: str) -> Iterator[str]:
    stored = debug(binary, "digest", f"{data}/node-2")
    yield from (f"node 2 does not have {digest}" for digest in recorded["digests"] if digest not in stored)
    with cluster(binary, data, 1) as port:
        client = Lenient(port)
        wait_for_leaders(client)
        for shard, replicas in digests([port, port + 1, port + 2], [shard["shard"] for shard in stored]).items():
            if any(replica != replicas[0] for replica in replicas):
                yield f"the replicas of shard {shard} differ: {replicas}"
        for command, expected in recorded["reads"]:
            if comparable(command, client(*command)) != expected:
                yield f"another reply to {' '.join(command)}"
        may_be_forgotten = time.time() > recorded["time"] + SESSION_TTL_S - 3600
        for command, expected in recorded["once"]:
            reply = client(*command)
            if short(reply) != expected and not (may_be_forgotten and str(reply).startswith("UNKNOWN")):
                yield f"a retry of {' '.join(command[3:])} gets {reply}"


def check(binary: str, folder: pathlib.Path, scratch: str) -> bool:
    recorded = json.loads(lzma.decompress((folder / "logs.json.xz").read_bytes()))
    with tarfile.open(folder / "logs.txz") as packed:
        packed.extractall(scratch)
    wrong = list(faults(binary, recorded, f"{scratch}/data"))
    asked = len(recorded["reads"]) + len(recorded["once"])
    print(f"{folder.name}: {len(wrong)} faults in the digests and {asked} replies", *wrong[:5], sep="; ")
    return not wrong


def main() -> None:
    binary, good = os.path.abspath(sys.argv[1]), True
    os.environ["QUORATE_SESSION_TTL_S"] = str(SESSION_TTL_S)
    if sys.argv[2:3] == ["--record"]:
        with tempfile.TemporaryDirectory() as scratch:
            return record(binary, RELEASES / sys.argv[3], scratch)
    for path in sorted(RELEASES.glob("*/logs.json.xz")) or sys.exit("nothing is recorded"):
        with tempfile.TemporaryDirectory() as scratch:
            good &= check(binary, path.parent, scratch)
    sys.exit(not good)


if __name__ == "__main__":
    main()
