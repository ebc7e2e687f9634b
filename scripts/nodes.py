"""Nodes on loopback, for the scripts beside this file."""
import json, pathlib, socket, subprocess, sys, tempfile, time, urllib.request


def free_base(count):
    """A base for `Nodes` whose ports are free now, and the base itself too."""
    for base in (block + step for block in range(27000, 28800, 300) for step in range(0, 100, 20)):
        try:
            for port in (base + offset + number for offset in (0, 100, 200) for number in range(count + 1)):
                socket.create_server(("127.0.0.1", port)).close()
            # Nodes bind their ports only later. This socket keeps other scripts away until the process ends.
            with socket.socket(type=socket.SOCK_DGRAM) as claim:
                claim.bind(("127.0.0.1", base))
                claim.detach()
            return base
        except OSError:
            pass
    sys.exit("no free ports from 27000 on")


def until(what, look, seconds=120):
    """Waits until `look` returns something true, and returns that."""
    deadline = time.time() + seconds
    while not (found := look()):
        if time.time() > deadline:
            sys.exit(f"never: {what() if callable(what) else what}")
        time.sleep(0.25)
    return found


class Nodes:
    """The first members of a cluster, numbered from 1. Those that still run are killed at the end of a `with`.

    The cluster has several shards, so that checks cover commands across them. With `shards=None` it chooses its own.
    """

    def __init__(self, base, count=3, flags=(), shards=8):
        self.base, self.numbers, self.flags, self.first_shards = base, range(1, count + 1), flags, shards
        self.scratch = tempfile.TemporaryDirectory()
        self.directory = pathlib.Path(self.scratch.name)
        self.processes = {}
        self.token = "scripts"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.scratch.cleanup()

    def port(self, number):
        return self.base + number

    def endpoints(self):
        return ",".join(f"127.0.0.1:{self.port(number)}" for number in self.numbers)

    def start(self, *command, only=None):
        """`command` ends with the binary."""
        peers = ",".join(f"{number}=127.0.0.1:{self.port(number) + 100}" for number in self.numbers)
        for number in [only] if only else self.numbers:
            args = [*command, "serve", "--data", self.directory / str(number), "--store-id", str(number), *self.flags]
            args += ["--bootstrap", peers, "--bootstrap-token", self.token]
            if self.first_shards and not any(str(flag).startswith("--shards") for flag in self.flags):
                args.append(f"--shards={self.first_shards}")
            for flag, offset in (("--listen", 0), ("--peer", 100), ("--http", 200)):
                args += [flag, f"127.0.0.1:{self.port(number) + offset}"]
            with open(self.directory / f"{number}.log", "a") as log:
                self.processes[number] = subprocess.Popen(args, stdout=log, stderr=log)

    def kill(self):
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def log(self, number):
        return (self.directory / f"{number}.log").read_text()

    def page(self, number, name):
        return urllib.request.urlopen(f"http://127.0.0.1:{self.port(number) + 200}/{name}", timeout=30).read().decode()

    def status(self, number):
        return json.loads(self.page(number, "status"))

    def wait_ready(self):
        deadline = time.time() + 180
        for number, process in self.processes.items():
            while True:
                try:
                    self.page(number, "readyz")
                    break
                except OSError:
                    if process.poll() is not None or time.time() > deadline:
                        sys.exit(f"node {number} is not ready: {self.log(number)[-2000:]}")
                    time.sleep(0.02)
