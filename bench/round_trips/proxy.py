"""A TCP proxy that delays all bytes by a fixed time, in both directions, without limiting the bandwidth."""

import asyncio
import contextlib
import multiprocessing
import selectors
import socket
import time

HOST = "127.0.0.1"


class Proxy:
    """Passes connections to `port` on to the target. It has a process of its own, so that busy clients do not add to the delay."""

    def __init__(self, target_port: int, delay_s: float) -> None:
        # The child inherits the listening socket and the shared delay.
        forking = multiprocessing.get_context("fork")
        self.target_port = target_port
        self.delay_s = forking.RawValue("d", delay_s)
        with socket.create_server((HOST, 0)) as listener:
            self.port: int = listener.getsockname()[1]
            self.process = forking.Process(target=self._run, args=[listener], daemon=True)
            self.process.start()

    def stop(self) -> None:
        self.process.kill()
        self.process.join()

    def _run(self, listener: socket.socket) -> None:
        # epoll, the default, would round each delay up to a millisecond.
        loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
        server = loop.run_until_complete(asyncio.start_server(self._connect, sock=listener))
        loop.run_until_complete(server.serve_forever())

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            # asyncio does this only for sockets that it has created.
            writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            target_reader, target_writer = await asyncio.open_connection(HOST, self.target_port)
            await asyncio.gather(self._copy(reader, target_writer), self._copy(target_reader, writer))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Each piece with the time at which it is due, and None at the end of the stream.
        in_flight: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue()

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 20):
                    in_flight.put_nowait((time.monotonic() + self.delay_s.value, data))
            in_flight.put_nowait(None)

        receiving = asyncio.create_task(receive())
        with contextlib.suppress(OSError):
            while piece := await in_flight.get():
                due, data = piece
                if due > time.monotonic():
                    await asyncio.sleep(due - time.monotonic())
                writer.write(data)
                await writer.drain()
        receiving.cancel()
        writer.close()
