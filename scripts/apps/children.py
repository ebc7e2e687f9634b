"""The applications' processes.

A worker gets in its environment URL, its number WORKER, and RECORD: a file to which it appends "TIME WORKER WORDS…" for what it has done.
A producer reads lines "URL JOB", enqueues that job, and answers "ok" or why not.
"""
import collections, contextlib, os, pathlib, select, signal, subprocess, sys, time

DATABASE = 0
HERE = pathlib.Path(__file__).resolve().parent
Line = collections.namedtuple("Line", "at worker words")


def url(port):
    return f"redis://127.0.0.1:{port}/{DATABASE}"


def processor_seconds(pid):
    """With the children that it has waited for: RQ forks one for each job."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def sockets_to(port):
    """The established connections to this port, as /proc/PID/fd names them."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}") and row[3] == "01"}


class Child:
    """With a process group of its own, so that what it forks ends with it."""

    def __init__(self, command, log, environment, **pipes):
        self.command, self.log, self.pipes = command, log, pipes
        self.environment = {**os.environ, **environment}
        self.start()

    def start(self):
        with open(self.log, "a") as log:
            self.log_start = log.tell()
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **self.pipes}
            self.process = subprocess.Popen(self.command, cwd=HERE, env=self.environment, start_new_session=True, **streams)

    def kill(self):
        if self.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def has_ended(self):
        """Without reaping it, so that its group's id is still ours when that is killed."""
        return self.process.returncode is not None or bool(os.waitid(os.P_PID, self.process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT))

    def has_said(self, words):
        """Since its last start."""
        return words in self.log.read_bytes()[self.log_start:]

    def count_of(self, sockets):
        count = 0
        with contextlib.suppress(OSError):
            for path in pathlib.Path(f"/proc/{self.process.pid}/fd").iterdir():
                with contextlib.suppress(OSError):
                    count += os.readlink(path) in sockets
        return count


class Producer(Child):
    def __init__(self, command, log, environment):
        super().__init__(command, log, environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def enqueue(self, port, job):
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(f"{url(port)} {job}\n".encode())
            if select.select([self.process.stdout], [], [], 60)[0] and (said := self.process.stdout.readline()):
                return said.decode().strip()
        sys.exit(f"its producer has ended, or has not answered for a minute, at job {job}")


class Record:
    """Reads what the workers append, as far as its lines are whole."""

    def __init__(self, path):
        self.path, self.offset, self.known = path, 0, []
        path.touch()

    def lines(self):
        with open(self.path, "rb") as file:
            file.seek(self.offset)
            new = file.read()
        new = new[:new.rfind(b"\n") + 1]
        self.offset += len(new)
        for at, worker, *words in map(str.split, new.decode().splitlines()):
            self.known.append(Line(float(at), int(worker), words))
        return self.known


class App:
    """Three workers, one for each port. Subclasses say how they are started, and judge what they have recorded."""
    name = worker = None

    def __init__(self, stack, directory, ports, has_once):
        self.stack, self.directory, self.ports = stack, directory, ports
        self.record = Record(directory / f"{self.name}.record")
        self.environment = {"RECORD": str(self.record.path), "URLS": " ".join(map(url, ports)), "ONCE": "yes" if has_once else ""}
        self.workers, self.children, self.restarts, self.failures = [], [], 0, []

    def adopt(self, child):
        self.stack.callback(child.kill)
        self.children.append(child)
        return child

    def start_workers(self):
        for number, port in enumerate(self.ports, 1):
            command = [word.format(url=url(port), number=number) for word in self.worker]
            environment = {**self.environment, "URL": url(port), "WORKER": str(number)}
            self.workers.append(self.adopt(Child(command, self.directory / f"{self.name}-worker-{number}.log", environment)))

    def has_quit(self, worker):
        return worker.has_ended()

    def supervise(self):
        """As an init system would: RQ's and Celery's workers quit when they lose the connection at the wrong moment."""
        for worker in self.workers:
            if self.has_quit(worker):
                worker.kill()
                worker.start()
                self.restarts += 1

    def is_sign_of_life(self, line):
        return True

    def idle_workers(self, since):
        busy = {line.worker for line in self.record.lines() if line.at > since and self.is_sign_of_life(line)}
        return [number for number in range(1, len(self.ports) + 1) if number not in busy]

    def nudge(self):
        """Gives the workers something to show that they live."""

    def is_drained(self):
        return True

    def stop(self):
        self.stopped = time.time()
        for child in self.children:
            child.kill()
