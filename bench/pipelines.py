"""Pipelines that are hard to batch, each beside an easier one that does about the same work."""

import argparse
import contextlib
import statistics
import time

import report
from redis_data import Command
from servers import Server, start_quorate


def cases(turn: int) -> dict[tuple[str, str], list[list[Command]]]:
    """The names and the commands of the two pipelines. The scripts are new in each turn."""
    rooms, script = [f"room:{number}" for number in range(5000)], "return redis.call('SET', KEYS[1], {})".format

    def jobs(*counting: Command) -> list[Command]:
        return [command for n in range(500) for command in (["HSET", f"h{n}", "c", 1], ["LPUSH", "jobs", n], *counting)]

    return {
        ("5,000 SUBSCRIBEs", "one command"): [[["SUBSCRIBE", room] for room in rooms], [["SUBSCRIBE", *rooms]]],
        ("500 different scripts", "one script"): [
            [["EVAL", script(1000 * turn + number), 1, f"k{number}"] for number in range(500)],
            [["EVAL", script("ARGV[1]"), 1, f"k{number}", number] for number in range(500)],
        ],
        ("500 times HSET, LPUSH, and INCR in database 1", "one database"): [
            jobs(["SELECT", 1], ["INCR", "n"], ["SELECT", 0]),
            jobs(["INCR", "n"]),
        ],
    }


def milliseconds(server: Server, turn: int, commands: list[Command]) -> float:
    server.wait_until_idle()
    began = time.monotonic()
    server.send(commands, turn, extra_replies=len(commands[0]) - 2 if commands[0][0] == "SUBSCRIBE" else 0)
    return (time.monotonic() - began) * 1000


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    server = start_quorate(stack, given.binary, shards=8)
    report.print_heading("pipeline", "ms", "compared with", "ms", "ratio")
    for names in cases(0):
        if given.rows.search(names[0]):
            turns = [[milliseconds(server, turn, commands) for commands in cases(turn)[names]] for turn in range(3 * given.rounds)]
            hard, easy = map(statistics.median, zip(*turns, strict=True))
            report.print_row(names[0], report.rate(hard), names[1], report.rate(easy), report.ratio(hard / easy))
