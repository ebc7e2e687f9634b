"""Commands that copy a large collection, or change a little of a large document or filter."""

import argparse
import contextlib
import itertools
import json
import statistics
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

import report
from commands import start_adapted
from redis_data import Command, Connection
from servers import Server, start_valkey
from workloads import chunks, repeat

MEMBERS = 20_000
PIPELINE = 10


class Case(NamedTuple):
    name: str
    command: Callable[[Server], Command]
    needs_module: bool = False


def record(number: int) -> object:
    return {"at": [20.5 + number, 60.25], "unit": f"U{number:07}", "notes": {f"n{note}": "plain text" for note in range(7)}}


def collections() -> Iterable[Command]:
    for chunk in chunks(MEMBERS):
        yield ["SADD", "{v}set", *repeat("member{0}", chunk)]
        yield ["SADD", "{v}half", *repeat("member{0}", chunk[::2])]
        yield ["ZADD", "{v}zset", *repeat("{0} member{0}", chunk)]
        yield ["HSET", "{v}hash", *repeat("field{0} value{0}", chunk)]
        yield ["RPUSH", "{v}list", *repeat("element{0}", chunk)]


def modules() -> Iterable[Command]:
    yield ["JSON.SET", "document", "$", json.dumps({"records": [record(number) for number in range(5400)]})]
    yield ["BF.RESERVE", "filter", 0.01, 100_000_000]
    # In an empty filter no page would have to be read.
    yield from (["BF.MADD", "filter", *repeat("first{0}", chunk)] for chunk in chunks(200_000))


ITEMS = itertools.count()
CASES = [
    Case("COPY of a set", lambda _: ["COPY", "{v}set", "{v}copy", "REPLACE"]),
    Case("COPY of a set to another slot", lambda _: ["COPY", "{v}set", "elsewhere", "REPLACE"]),
    Case("COPY of a sorted set", lambda _: ["COPY", "{v}zset", "{v}copy", "REPLACE"]),
    Case("COPY of a hash", lambda _: ["COPY", "{v}hash", "{v}copy", "REPLACE"]),
    Case("COPY of a list", lambda _: ["COPY", "{v}list", "{v}copy", "REPLACE"]),
    Case("SUNIONSTORE", lambda _: ["SUNIONSTORE", "{v}copy", "{v}set", "{v}half"]),
    Case("ZUNIONSTORE", lambda _: ["ZUNIONSTORE", "{v}copy", 2, "{v}zset", "{v}half"]),
    Case("RESTORE of a set", lambda server: ["RESTORE", "{v}copy", 0, Connection(server.port(0)).ask("DUMP", "{v}set"), "REPLACE"]),
    Case("JSON.ARRAPPEND to 1 MB", lambda _: ["JSON.ARRAPPEND", "document", "$.records", json.dumps(record(0))], needs_module=True),
    Case("BF.MADD of 100 among 100 million", lambda _: ["BF.MADD", "filter", *itertools.islice(ITEMS, 100)], needs_module=True),
]


def run_round(server: Server, case: Case) -> tuple[float, float]:
    """The milliseconds of each command in a pipeline, and those of processor time, which include removing what it has replaced."""
    commands = [case.command(server) for _ in range(PIPELINE)]
    began, cpu_before = time.monotonic(), server.cpu_seconds()
    server.send(commands)
    seconds = time.monotonic() - began
    server.wait_until_idle(window_s=0.5)
    return seconds * 1000 / PIPELINE, (server.cpu_seconds() - cpu_before) * 1000 / PIPELINE


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    servers = [start_adapted(stack, given, given.binary), start_valkey(stack, given.valkey)]
    servers += [start_adapted(stack, given, given.before, name="before")] if given.before else []
    for server in servers:
        server.send([*collections(), *(modules() if server.name != "Valkey" else [])])
        server.wait_until_idle()
    report.print_heading("command", "ms", "ms of CPU", *(f"ms on {server.name}" for server in servers[1:]))
    for case in (case for case in CASES if given.rows.search(case.name)):
        able = [server for server in servers if server.name != "Valkey" or not case.needs_module]
        turns = [[run_round(server, case) for server in able] for _ in range(given.rounds)]
        medians = {server.name: list(map(statistics.median, zip(*own, strict=True))) for server, own in zip(able, zip(*turns, strict=True), strict=True)}
        report.print_row(case.name, *medians["Quorate"], *(medians.get(server.name, [""])[0] for server in servers[1:]))
