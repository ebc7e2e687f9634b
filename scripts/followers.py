"""The processes of the checks of `import --follow` and `export --follow`."""

import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from nodes import Nodes, free_base, until
from redis_data import Server

FLAGS = ["--repl-backlog-size", "64mb", "--repl-diskless-sync-delay", "0"]
# One key in five has a deadline, between a minute and a day ahead.
FILL = """
for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
    redis.call('SET', 'key:' .. i, redis.sha1hex(i))
    if i % 5 == 0 then redis.call('EXPIRE', 'key:' .. i, 60 + i * 7919 % 86400) end
end
"""


class Follower:
    """`words` are the subcommand, its URL and its flags."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, nodes: Nodes, *words: str) -> None:
        self.command = [binary, *words, "--follow", "--endpoints", nodes.endpoints()]
        self.log = nodes.directory / f"{words[0]}.log"
        self.start()
        stack.callback(lambda: self.process.kill())

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def said(self) -> str:
        if self.process.poll() is not None:
            sys.exit(f"the follower has exited with {self.process.returncode}:\n{self.log.read_text()}")
        return self.log.read_text()

    def wait_for(self, text: str, seconds: int = 180) -> None:
        """Waits for a new line that has this text."""
        start = len(self.said())
        until(lambda: f"the follower says {text}\n{self.said()}", lambda: text in self.said()[start:], seconds)

    def kill(self) -> None:
        self.said()
        self.process.kill()
        self.process.wait()

    def cut_over(self) -> None:
        self.process.terminate()
        if self.process.wait(600) != 0:
            sys.exit(f"the cutover has failed:\n{self.log.read_text()}")


@contextlib.contextmanager
def repeating(*steps: Callable[[], None]) -> Iterator[None]:
    """Repeats each step on a thread of its own until the end of a `with`, and raises their errors there."""
    done = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not done.is_set():
            step()

    with ThreadPoolExecutor(len(steps)) as pool:
        futures = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            done.set()
        for future in futures:
            future.result()


def start_nodes(stack: contextlib.ExitStack, binary: str, count: int = 3) -> Nodes:
    nodes = stack.enter_context(Nodes(free_base(9), count))
    # The token gives the cluster its id, by which an export tells a standby from its source.
    nodes.token = f"scripts-{nodes.base}"
    nodes.start(binary)
    nodes.wait_ready()
    return nodes


def restart_a_node(binary: str, nodes: Nodes, number: int, pause_s: float) -> None:
    nodes.processes[number].kill()
    nodes.processes[number].wait()
    time.sleep(pause_s)
    nodes.start(binary, only=number)
    nodes.wait_ready()


def start_server(stack: contextlib.ExitStack, nodes: Nodes, source: str, number: int = 0) -> Server:
    variable = "QUORATE_VALKEY" if source.startswith("valkey") else "QUORATE_REDIS_8"
    program = "redis-server" if source.startswith("redis-7") else os.environ.get(variable) or sys.exit(f"set {variable}")
    port = nodes.port(4 + number)
    more = ["--cluster-enabled", "yes", "--cluster-port", str(port + 100)] if source.endswith("cluster") else []
    return stack.enter_context(Server(program, nodes.directory / f"redis-{number}", port, *FLAGS, *more))


def start_masters(stack: contextlib.ExitStack, nodes: Nodes, source: str) -> tuple[list[Server], Server]:
    """Returns the masters, and a replica of the first."""
    servers = [start_server(stack, nodes, source, number) for number in range(4 if source.endswith("cluster") else 2)]
    *masters, replica = servers
    if source.endswith("cluster"):
        for number, master in enumerate(masters):
            master.ask("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            master.ask("CLUSTER", "ADDSLOTSRANGE", 16384 * number // 3, 16384 * (number + 1) // 3 - 1)
        for one, other in itertools.combinations(servers, 2):
            one.ask("CLUSTER", "MEET", "127.0.0.1", other.port, other.port + 100)
        until("the cluster is up", lambda: all(b"state:ok" in one.ask("CLUSTER", "INFO") for one in servers))
        replica.ask("CLUSTER", "REPLICATE", masters[0].ask("CLUSTER", "MYID"))
    else:
        replica.ask("REPLICAOF", "127.0.0.1", masters[0].port)
    until("the replica is attached", lambda: replica.info("master_link_status") == "up")
    return masters, replica
