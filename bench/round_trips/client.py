"""An asynchronous RESP client that times pipelines. It sends exactly what it is given, and never retries."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence

from reference import end_of_reply, frame

from round_trips.cluster import DelayedCluster
from round_trips.proxy import HOST


class ErrorReply(Exception):
    """The text of an error that a node has replied with."""


class Client:
    """A command is a string of words that are separated by spaces."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer, self.received = reader, writer, b""

    def send(self, *commands: str) -> None:
        self.writer.write(b"".join(frame(*command.split()) for command in commands))

    async def read_reply(self) -> None:
        """Raises ErrorReply for an error, also for one among the replies of an EXEC."""
        while (end := end_of_reply(self.received)) is None:
            if not (more := await self.reader.read(1 << 16)):
                raise ConnectionError("closed by the node")
            self.received += more
        reply, self.received = self.received[:end], self.received[end:]
        # No value that the benchmarks store begins with a minus.
        for line in reply.splitlines():
            if line.startswith(b"-"):
                raise ErrorReply(line[1:].decode())

    async def run(self, *commands: str) -> float:
        """Sends one pipeline, and returns the seconds until its last reply."""
        began = time.monotonic()
        self.send(*commands)
        for _ in commands:
            await self.read_reply()
        return time.monotonic() - began

    async def repeat(self, commands: Sequence[str], trip_s: float, is_over: Callable[[], bool], pause_trips: float = 0) -> list[float]:
        """Runs a pipeline again and again, with random pauses of up to `pause_trips`. Returns each latency in round trips."""
        # Clients that start together would stay in step, and share more commits than independent ones do.
        await asyncio.sleep(random.random() * 2 * trip_s)
        latencies = []
        while not is_over():
            latencies.append(await self.run(*commands) / trip_s)
            await asyncio.sleep(random.random() * pause_trips * trip_s)
        return latencies


@contextlib.asynccontextmanager
async def connect(cluster: DelayedCluster, node: int | None, count: int, database: int = 0) -> AsyncIterator[list[Client]]:
    """Opens `count` connections to one node."""
    with contextlib.ExitStack() as stack:
        clients = []
        for _ in range(count):
            client = Client(*await asyncio.open_connection(HOST, cluster.port(node)))
            stack.callback(client.writer.close)
            await client.run(f"SELECT {database}")
            clients.append(client)
        yield clients


def after(seconds: float) -> Callable[[], bool]:
    """A condition for `Client.repeat` that holds once this time has passed."""
    end = time.monotonic() + seconds
    return lambda: time.monotonic() > end
