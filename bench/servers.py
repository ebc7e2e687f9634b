"""The servers that are compared. Each listens on loopback, syncs before it answers, and ends with its exit stack."""

import contextlib
import ctypes
import dataclasses
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO

from nodes import Nodes, free_base, until
from placement import wait_for_stable_leaders
from redis_data import Command, Connection, Refusal
from reference import ask, last_lines

LIBC = ctypes.CDLL(None)


def cpu_clock(pid: int) -> int:
    """The clock of all threads of a process. It counts nanoseconds, where /proc counts ticks of 10 ms."""
    clock = ctypes.c_int()
    if error := LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, f"no clock for the process {pid}: {os.strerror(error)}")
    return clock.value


@dataclasses.dataclass(frozen=True)
class Server:
    name: str
    ports: list[int]
    """Those that take writes."""
    processes: list[subprocess.Popen[bytes]]
    directories: Sequence[pathlib.Path] = ()

    def port(self, turn: int) -> int:
        """Rounds go through the nodes in turn, since a command is faster at the leader of its shard."""
        return self.ports[turn % len(self.ports)]

    def send(self, commands: Sequence[Command], turn: int = 0, extra_replies: int = 0) -> None:
        """Sends a pipeline on a new connection, and waits for its replies. Exits if one is an error."""
        connection = Connection(self.port(turn))
        for reply in connection.pipeline(commands) + [connection.reply() for _ in range(extra_replies)]:
            if isinstance(reply, Refusal):
                sys.exit(f"a pipeline that begins with {commands[0][0]} failed on {self.name}: {reply}")

    def cpu_seconds(self) -> float:
        return sum(time.clock_gettime(cpu_clock(process.pid)) for process in self.processes)

    def peak_memory(self) -> str:
        """That of the process which has needed most."""
        statuses = "".join(pathlib.Path(f"/proc/{process.pid}/status").read_text() for process in self.processes)
        kibibytes = max(map(int, re.findall(r"VmHWM:\s*(\d+)", statuses)))
        return f"{kibibytes >> 10:,} MiB"

    def drop_page_cache(self) -> None:
        """Makes the kernel forget the files of this server, and of nothing else."""
        os.sync()
        for file in self.files():
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def fill_page_cache(self) -> None:
        for file in self.files():
            file.read()

    def files(self) -> Iterator[BinaryIO]:
        for path in (path for directory in self.directories for path in directory.rglob("*")):
            # A compaction may have removed it.
            with contextlib.suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
                yield file

    def wait_until_idle(self, window_s: float = 0.15) -> None:
        """Lets replicas and compactions catch up, which would otherwise take the processor from the next server."""
        for _ in range(int(600 / window_s)):
            before = self.cpu_seconds()
            time.sleep(window_s)
            if self.cpu_seconds() - before < window_s / 5:
                return
        sys.exit(f"{self.name} is still busy after ten minutes without load")


def start_nodes(stack: contextlib.ExitStack, binary: str, copies: int, launcher: Sequence[str] = (), shards: int | None = None) -> Nodes:
    nodes: Nodes = stack.enter_context(Nodes(free_base(copies), copies, shards=shards))
    nodes.start(*launcher, binary)
    nodes.wait_ready()
    wait_for_stable_leaders(binary, nodes)
    return nodes


def as_server(nodes: Nodes, name: str = "Quorate") -> Server:
    return Server(name, [nodes.port(number) for number in nodes.numbers], list(nodes.processes.values()), [nodes.directory])


def start_quorate(stack: contextlib.ExitStack, binary: str, launcher: Sequence[str] = (), shards: int | None = None) -> Server:
    return as_server(start_nodes(stack, binary, 3, launcher, shards))


def start_valkey(stack: contextlib.ExitStack, program: str, copies: int = 3, more_flags: Sequence[str] = ()) -> Server:
    flags = [*more_flags, "--save", "", "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
    # A rewrite of its log is a child process, whose work would go on unseen during the next server's turn.
    return start_with_replicas(stack, "Valkey", [program, *flags, "--auto-aof-rewrite-percentage", "0"], copies)


def start_kvrocks(stack: contextlib.ExitStack, *command: str, copies: int = 3) -> Server:
    return start_with_replicas(stack, "Kvrocks", [*command, "--rocksdb.write_options.sync", "yes"], copies)


def start_with_replicas(stack: contextlib.ExitStack, name: str, command: list[str], copies: int) -> Server:
    master = free_base(copies)
    ports = range(master, master + copies)
    commands = [[*command, "--bind", "127.0.0.1", "--port", str(port), "--dir", "."] for port in ports]
    directories = [pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in ports]
    processes = start_processes(stack, commands, directories, lambda: all(ask(port, "PING") == b"+PONG\r\n" for port in ports))
    for port in ports[1:]:
        ask(port, "SLAVEOF", "127.0.0.1", master)
    until(f"{name} has its replicas", lambda: all(b"master_link_status:up" in ask(port, "INFO") for port in ports[1:]))
    return Server(name, [master], processes, directories)


def start_processes(
    stack: contextlib.ExitStack, commands: list[list[str]], directories: list[pathlib.Path], is_ready: Callable[[], bool]
) -> list[subprocess.Popen[bytes]]:
    logs = {}
    for command, directory in zip(commands, directories, strict=True):
        log = directory / "output.log"
        with log.open("wb") as output:
            process = stack.enter_context(subprocess.Popen(command, cwd=directory, stdout=output, stderr=output))
        stack.callback(process.kill)
        logs[process] = log

    def has_started() -> bool:
        for process, log in logs.items():
            if process.poll() is not None:
                sys.exit(f"{commands[0][0]} has ended:\n{last_lines(log)}")
        return is_ready()

    until(f"{commands[0][0]} is ready", has_started)
    return list(logs)
