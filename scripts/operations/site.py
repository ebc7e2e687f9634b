"""The cluster of an operator's day, the commands that are run against it, and the verdicts on their results."""

import collections
import contextlib
import json
import random
import subprocess
import sys
from typing import Any

from followers import start_nodes, start_server
from nodes import Nodes, until
from operations.model import DATABASES, ROUND, Model, differences
from redis_data import Command, Connection, Contents, Refusal, Server, contents


class Site:
    def __init__(self, stack: contextlib.ExitStack, binary: str, seed: int, program: str, keeps_going: bool) -> None:
        self.stack, self.binary, self.program, self.keeps_going = stack, binary, program, keeps_going
        self.random, self.model = random.Random(seed), Model(seed)
        # Restores and plain exports are checked on the spare cluster.
        self.nodes, self.spare = start_nodes(stack, binary), start_nodes(stack, binary, 1)
        # What the cluster must hold. It is behind the model while an import follows a master that was replaced.
        self.held: Contents = {}
        self.is_importing = False
        self.outcomes: collections.Counter[str] = collections.Counter()
        self.faults: list[str] = []
        for nodes in self.nodes, self.spare:
            await_all_commands(nodes)

    def start_redis(self, number: int, keeps_data: bool = False) -> Server:
        if not keeps_data:
            (self.nodes.directory / f"redis-{number}/dump.rdb").unlink(missing_ok=True)
        return start_server(self.stack, self.nodes, self.program, number)

    def run(self, nodes: Nodes, *words: object) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *map(str, words), "--endpoints", nodes.endpoints()]
        return subprocess.run(command, cwd=self.nodes.directory, capture_output=True, text=True, timeout=600, check=False)

    def status(self) -> dict[str, Any]:
        """Waits for a status that the controller has answered."""

        def ask() -> dict[str, Any] | None:
            status = json.loads(self.run(self.nodes, "ctl", "status", "--json").stdout or "{}")
            return status if status.get("controller-answers") else None

        return until("the status", ask)

    def fault(self, kind: str, text: str) -> None:
        print(f"FAULT {kind}: {text}", flush=True)
        self.faults.append(kind)
        if not self.keeps_going:
            sys.exit(1)

    def verify(self, kind: str, port: int, wanted: Contents, allowed: tuple[bytes, ...] = ()) -> bool:
        """Checks a server after a command has exited with 0. It may also have the `allowed` keys."""
        found = {key: value for key, value in contents(port, DATABASES, wait_s=0).items() if key[1] not in allowed}
        text = differences(wanted, found)
        if text:
            self.fault(kind, f"the exit code is 0, but {text}")
        else:
            self.outcomes[f"{kind}: right"] += 1
        return not text

    def refused(self, kind: str, is_allowed: bool, said: str) -> None:
        """Records an exit code other than 0."""
        if is_allowed:
            self.outcomes[f"{kind}: refused"] += 1
        else:
            self.fault(kind, f"it has failed without a cause: {said[-2000:]}")


def send(port: int, commands: list[Command]) -> None:
    """Sends commands one by one. None may fail."""
    connection = Connection(port)
    for command in commands:
        connection.ask(*command)


def answer(port: int, *words: object) -> Any:
    """The reply, or None if the server cannot give one now."""
    try:
        return Connection(port).ask(*words)
    except (OSError, Refusal):
        return None


def has_round(port: int, wanted: Contents) -> bool:
    return (0, ROUND) not in wanted or answer(port, "GET", ROUND) == wanted[0, ROUND][2]


def empty(nodes: Nodes) -> None:
    until("the cluster is flushed", lambda: answer(nodes.port(1), "FLUSHALL"))


def await_all_commands(nodes: Nodes) -> None:
    """A new cluster refuses the newer commands until all its nodes have agreed on a version."""

    def is_current(number: int) -> bool:
        info = dict(line.partition(":")[::2] for line in Connection(nodes.port(number)).ask("INFO", "server").decode().split())
        return info["quorate_cluster_version"] == info["quorate_cluster_version_max"]

    until("the cluster has its version", lambda: all(map(is_current, nodes.numbers)))
