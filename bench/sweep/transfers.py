"""`backup`, `restore`, `export` and `import`, beside Valkey's saving and loading of an RDB file."""

import argparse
import contextlib
import pathlib
import subprocess
import tempfile
from collections.abc import Callable
from typing import NamedTuple

from redis_data import Connection
from servers import start_valkey

from sweep.clusters import VALKEY_WINDOW_S, builds, start_metered
from sweep.comparison import Failure, Side, Trial, compare
from sweep.meter import Meter
from sweep.redis_cases import Runner

# Each tool that loads a file, and the one that saves it.
SAVED_BY = {"restore": "backup", "import": "export"}
FILES = {"backup": "keys.backup", "export": "keys.rdb"}


class Case(NamedTuple):
    subject: str
    tool: str

    @property
    def name(self) -> str:
        return f"{self.subject}: {self.tool}"


CASES = [Case(subject, tool) for subject in ("keys", "string", "list", "set", "hash", "zset", "stream") for tool in (*FILES, *SAVED_BY)]


def prepare(runner: Runner, case: Case, size: int, save: Callable[[], object], load: Callable[[], object]) -> Trial:
    runner.fill(case.subject, size)
    if case.tool not in SAVED_BY:
        return Trial(lambda numbers: [save() for _ in numbers])
    keys = runner.send([["DBSIZE"]])
    save()
    runner.empty()

    def load_all(_: range) -> None:
        load()
        if (loaded := runner.send([["DBSIZE"]])) != keys:
            raise Failure(f"{loaded[0]} of {keys[0]} keys were loaded")

    return Trial(load_all, repetitions_max=1)


def quorate_side(stack: contextlib.ExitStack, given: argparse.Namespace, name: str, binary: str) -> Side[Case]:
    meter = start_metered(stack, given, name, binary)
    runner, directory = Runner(meter.server.port(0)), pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def run(tool: str) -> None:
        file = directory / FILES[SAVED_BY.get(tool, tool)]
        if tool in FILES:
            file.unlink(missing_ok=True)
        words = [binary, tool, str(file), f"--endpoints=127.0.0.1:{meter.server.port(0)}"]
        ran = subprocess.run(words, cwd=directory, capture_output=True, text=True, timeout=600, check=False)
        if ran.returncode:
            raise Failure(ran.stderr)

    return Side(name, meter, lambda case, size: prepare(runner, case, size, lambda: run(SAVED_BY.get(case.tool, case.tool)), lambda: run(case.tool)))


def valkey_side(stack: contextlib.ExitStack, given: argparse.Namespace) -> Side[Case]:
    """One copy saves, and all three load."""
    server = start_valkey(stack, given.valkey, more_flags=["--enable-debug-command", "local"])
    runner = Runner(server.port(0))
    copies = [Connection(server.port(0) + number) for number in range(len(server.processes))]

    def prepare_copies(case: Case, size: int) -> Trial:
        def save() -> None:
            if case.tool in SAVED_BY:
                runner.send([["WAIT", len(copies) - 1, 0]])
            for copy in copies if case.tool in SAVED_BY else copies[:1]:
                copy.ask("SAVE")

        return prepare(runner, case, size, save, lambda: [copy.ask("DEBUG", "RELOAD", "NOSAVE") for copy in copies])

    return Side(server.name, Meter(server, VALKEY_WINDOW_S), prepare_copies)


def start(stack: contextlib.ExitStack, given: argparse.Namespace) -> list[Side[Case]]:
    own, *before = (quorate_side(stack, given, name, binary) for name, binary in builds(given))
    return [own, valkey_side(stack, given), *before]


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    compare(stack, given, CASES, start)
