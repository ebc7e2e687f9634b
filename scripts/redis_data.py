"""A Redis server, random writes and a reader of all keys, for checks that compare Quorate with Redis.

The reader uses only ordinary commands, so it shares no code with what it checks.
"""

from __future__ import annotations

import os
import pathlib
import random
import shutil
import socket
import subprocess
import time
from collections.abc import Iterable, Sequence
from typing import Any

from nodes import until

Command = Sequence[Any]
Contents = dict[tuple[int, bytes], Any]
WRITES = pathlib.Path(__file__).resolve().parent.parent / "crates/quorate/tests/migrate/writes.txt"
SCRIPT = """
local member = redis.call('SPOP', KEYS[1]) or 'none'
redis.call('RPUSH', KEYS[2], member .. redis.call('TIME')[2])
redis.call('XADD', KEYS[3], 'MAXLEN', '~', 50, '*', 'member', member)
"""


class Refusal(Exception):
    """An error reply."""


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def ask(self, *words: Any) -> Any:
        """Raises an error reply."""
        (reply,) = self.pipeline([words])
        if isinstance(reply, Refusal):
            raise reply
        return reply

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Returns error replies among the others."""
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.reply() for _ in commands]

    def reply(self) -> Any:
        line = self.input.readline()
        kind, rest = line[:1], line[1:-2]
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        if kind in b"+-":
            return rest.decode() if kind == b"+" else Refusal(rest.decode())
        number = int(rest)
        if kind == b":":
            return number
        if number < 0:
            return None
        return self.input.read(number + 2)[:-2] if kind == b"$" else [self.reply() for _ in range(number)]


def encode(command: Command) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Server:
    """A Redis or Valkey on loopback, which is killed at the end of a `with`."""

    def __init__(self, program: str, directory: pathlib.Path, port: int, *flags: str) -> None:
        directory.mkdir(exist_ok=True)
        self.port, self.url = port, f"redis://127.0.0.1:{port}"
        path = os.path.abspath(shutil.which(program) or program)
        command = [path, "--bind", "127.0.0.1", "--port", str(port), "--save", "", *flags]
        self.process = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL)
        until(f"{program} answers on port {port}", self.is_up)

    def __enter__(self) -> Server:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_up(self) -> bool:
        # Another server may have the port, and must not be written to.
        try:
            return self.info("process_id") == str(self.process.pid)
        except OSError:
            return False

    def ask(self, *words: Any) -> Any:
        return Connection(self.port).ask(*words)

    def info(self, name: str) -> str:
        return self.ask("INFO").decode().partition(f"\n{name}:")[2].partition("\r")[0]


class Workload:
    """Random writes of all types. Their deadlines are either within three seconds, or hours away.

    With a `tag`, all keys have that hash tag. Commands that contain one of `without` are not generated.
    """

    def __init__(self, seed: int, tag: str = "", without: Sequence[str] = ()) -> None:
        self.random, self.tag, self.without, self.last_id = random.Random(seed), tag, without, 0
        self.lines = [line for line in WRITES.read_text().splitlines() if not line.startswith("#")]
        self.lines += [
            "SET t% % PX %%0|2%%0",
            "PEXPIRE t%|s%|l%|z% %%0|2%%0|9999999 _|GT|LT",
            "INCR+t%|APPEND+t%+1|PERSIST+t%|RENAME+t%+t%",
            "HPEXPIRE h% %%0 _|GT|LT FIELDS 1 %",
            "INCR n%%",
        ] * 3

    def next(self) -> list[Command]:
        """A command, a transaction or a script."""
        choice = self.random.random()
        if choice < 0.03:
            return [["EVAL", SCRIPT, 3, *(self.tag + key for key in ("e1", "popped", "events"))]]
        if choice < 0.1:
            return [["MULTI"], *(self.command() for _ in range(4)), ["EXEC"]]
        return [self.command()]

    def command(self) -> Command:
        while True:
            pattern = " ".join(self.random.choice(word.split("|")) for word in self.random.choice(self.lines).split())
            line = "".join(map(self.expand, pattern))
            if not any(word in line for word in self.without):
                return [self.tag + word if is_key(word) else word for word in line.split()]

    def expand(self, sign: str) -> str:
        if sign == "!":
            self.last_id += 1
            return str(self.last_id)
        if sign == "@":
            return str(max(0, self.last_id - self.random.randrange(40)))
        return str(self.random.randint(1, 4)) if sign == "%" else " " if sign in "_+" else sign


def is_key(word: str) -> bool:
    return word in ("geo", "lex", "producers") or word[0].islower() and word[1:].isdigit() and word != "u4"


def contents(port: int, databases: Iterable[int] = range(16), wait_s: float = 3) -> Contents:
    """The type, deadline and value of each key. By default it first waits for the short deadlines of a `Workload`."""
    time.sleep(wait_s)
    connection, found = Connection(port), {}
    for database in databases:
        connection.ask("SELECT", database)
        for key in connection.ask("KEYS", "*"):
            kind, deadline = connection.pipeline([["TYPE", key], ["PEXPIRETIME", key]])
            found[database, key] = (kind, deadline, value(connection, kind, key))
    return found


def value(connection: Connection, kind: str, key: bytes) -> Any:
    ask = connection.ask
    if kind == "string":
        string = ask("GET", key)
        # Equal HyperLogLogs may be encoded differently.
        return ask("PFCOUNT", key) if string.startswith(b"HYLL") else string
    if kind == "list":
        return ask("LRANGE", key, 0, -1)
    if kind == "set":
        return sorted(ask("SMEMBERS", key))
    if kind == "zset":
        return [(member, float(score)) for member, score in pairs(ask("ZRANGE", key, 0, -1, "WITHSCORES")).items()]
    if kind == "hash":
        fields = pairs(ask("HGETALL", key))
        (times,) = connection.pipeline([["HPEXPIRETIME", key, "FIELDS", len(fields), *fields]])
        return sorted(zip(fields.items(), [-1] * len(fields) if isinstance(times, Refusal) else times))
    about, groups = pairs(ask("XINFO", "STREAM", key)), {}
    for group in map(pairs, ask("XINFO", "GROUPS", key)):
        pending = ask("XPENDING", key, group[b"name"], "-", "+", 1_000_000)
        groups[group[b"name"]] = (group[b"last-delivered-id"], [(entry, owner, n) for entry, owner, _, n in pending])
    return ask("XRANGE", key, "-", "+"), about[b"last-generated-id"], about[b"entries-added"], groups


def pairs(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2]))
