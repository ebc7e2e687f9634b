"""A real Redis on loopback and a bare connection, for the scripts beside this file."""
import os, pathlib, signal, socket, subprocess, sys, tempfile, time


def unwind_on_signals():
    """So that `with` and `finally` end the children also when this process is told to stop."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))


def last_lines(path, count=12):
    lines = pathlib.Path(path).read_text(errors="replace").splitlines()[-count:]
    return "\n".join([f"--- {pathlib.Path(path).name}", *(line[:300] for line in lines)])


def frame(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def end_of_reply(data, at=0):
    """Where the reply that begins at `at` ends, in RESP2 or RESP3; None if it is not all there."""
    line = data.find(b"\r\n", at)
    if line < 0:
        return None
    kind, end = data[at:at + 1], line + 2
    if kind not in b"$=!*~>%|" or (count := int(data[at + 1:line])) < 0:
        return end
    if kind in b"$=!":
        return end + count + 2 if len(data) >= end + count + 2 else None
    for _ in range({b"%": 2 * count, b"|": 2 * count + 1}.get(kind, count)):
        if (end := end_of_reply(data, end)) is None:
            return None
    return end


class Wire:
    """Replies are the bytes that came."""

    def __init__(self, port, seconds=10):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.seconds, self.data = seconds, b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def read(self, seconds=None):
        """Raises TimeoutError or ConnectionError."""
        deadline = time.monotonic() + (self.seconds if seconds is None else seconds)
        while (end := end_of_reply(self.data)) is None:
            self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            if not (more := self.socket.recv(1 << 16)):
                raise ConnectionError("closed by the server")
            self.data += more
        reply, self.data = self.data[:end], self.data[end:]
        return reply

    def ask(self, *words):
        self.socket.sendall(frame(*words))
        return self.read()


def ask(port, *words, seconds=10):
    """On a connection of its own. Empty if the server does not answer."""
    try:
        with Wire(port, seconds) as wire:
            return wire.ask(*words)
    except OSError:
        return b""


class Redis:
    """The Redis 8 in QUORATE_REDIS_8. Started by `with` and killed at its end."""

    def __init__(self, port, *flags):
        self.port, self.flags, self.process = port, flags, None
        self.scratch = tempfile.TemporaryDirectory()
        self.log = pathlib.Path(self.scratch.name) / "redis.log"

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.kill()
        self.scratch.cleanup()

    def start(self):
        program = os.environ.get("QUORATE_REDIS_8") or sys.exit("set QUORATE_REDIS_8 to the redis-server of Redis 8")
        args = [program, "--port", self.port, "--bind", "127.0.0.1", "--dir", self.scratch.name, *self.flags]
        with open(self.log, "a") as log:
            begin = log.tell()
            self.process = subprocess.Popen(list(map(str, args)), stdout=log, stderr=log)
        # By its log, since an answer on the port could be that of somebody else's server.
        deadline = time.time() + 60
        while b"Ready to accept connections" not in self.log.read_bytes()[begin:]:
            if self.process.poll() is not None or time.time() > deadline:
                sys.exit(f"Redis does not start:\n{last_lines(self.log)}")
            time.sleep(0.02)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
