"""A kube-apiserver on loopback, and the move of its objects from etcd."""

import contextlib
import http.client
import itertools
import json
import pathlib
import random
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from etcd.clusters import Cluster
from nodes import free_base, until

OBJECTS = "/api/v1/namespaces/default/configmaps"
HEADERS = {"Authorization": "Bearer check", "Content-Type": "application/json"}
WRITERS = 8


class ApiServer:
    """It runs within a `with`."""

    def __init__(self, program: str, nodes: Cluster, *tls_flags: str) -> None:
        self.program, self.port, self.scratch = program, free_base(0), tempfile.TemporaryDirectory()
        self.files, self.local = pathlib.Path(self.scratch.name), threading.local()
        subprocess.run(["openssl", "genrsa", "-out", self.files / "accounts.key", "2048"], check=True, capture_output=True)
        (self.files / "tokens").write_text("check,admin,1,system:masters\n")
        self.start(nodes, *tls_flags)

    def start(self, nodes: Cluster, *tls_flags: str) -> None:
        files, port, scheme = self.files, self.port, "https" if tls_flags else "http"
        settings = {
            "etcd-servers": ",".join(f"{scheme}://{nodes.address(number)}" for number in nodes.numbers),
            "etcd-compaction-interval": "20s",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": port,
            "endpoint-reconciler-type": "none",
            "service-cluster-ip-range": "127.1.0.0/24",
            "cert-dir": files,
            "token-auth-file": files / "tokens",
            "authorization-mode": "RBAC",
            "service-account-issuer": f"https://127.0.0.1:{port}",
            "service-account-key-file": files / "accounts.key",
            "service-account-signing-key-file": files / "accounts.key",
        }
        words = [self.program, *(f"--{name}={value}" for name, value in settings.items()), *tls_flags]
        with open(files / "log", "a") as log:
            self.process = subprocess.Popen(words, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.kill()
        if any(failure):
            print("The log of kube-apiserver ends:\n" + (self.files / "log").read_text()[-4000:])
        self.scratch.cleanup()

    def certificate(self) -> pathlib.Path:
        until("kube-apiserver has made its certificate", (self.files / "apiserver.key").exists)
        return self.files / "apiserver.crt"

    def client_flags(self) -> list[str]:
        return [f"-url=https://127.0.0.1:{self.port}", f"-ca={self.certificate()}", "-token=check"]

    def connect(self) -> http.client.HTTPSConnection:
        context = ssl.create_default_context(cafile=self.certificate())
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=context, timeout=60)

    def watch(self, path: str, version: str, count: int) -> list[Any]:
        """The first `count` events after a resourceVersion, or fewer if the watch ends."""
        with contextlib.closing(self.connect()) as link:
            link.request("GET", f"{path}?watch=true&resourceVersion={version}&timeoutSeconds=30", None, HEADERS)
            return [json.loads(line) for line in itertools.islice(link.getresponse(), count)]

    def ask(self, verb: str, path: str, body: object = None) -> Any:
        """The response, or None after any failure. Each thread keeps a connection."""
        if not hasattr(self.local, "link"):
            self.local.link = self.connect()
        try:
            self.local.link.request(verb, path, json.dumps(body).encode() if body else None, HEADERS)
            response = self.local.link.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
            self.local.link.close()
            return None
        return json.loads(text) if response.status < 300 else None


def check_move(server: ApiServer, source: Cluster, nodes: Cluster, objects: int, seed: int) -> None:
    """Takes the steps of docs/etcd-migration.md, while clients keep changing objects."""
    # By name: the last acknowledged version and count, and the last count that was sent.
    told: dict[str, tuple[str, int]] = {}
    sent: dict[str, int] = {}
    times, stop = [], threading.Event()

    def write(number: int) -> None:
        name = f"object-{number}"
        sent[name] = sent.get(name, 0) + 1
        body = {"metadata": {"name": name}, "data": {"count": str(sent[name]), "padding": "x" * 200}}
        if stored := server.ask("PUT", f"{OBJECTS}/{name}", body) if name in told else server.ask("POST", OBJECTS, body):
            told[name] = (stored["metadata"]["resourceVersion"], sent[name])
            times.append(time.monotonic())

    def keep_writing(first: int) -> None:
        chance = random.Random(seed + first)
        while not stop.wait(0.05):
            write(chance.randrange(first, objects, WRITERS))

    until("kube-apiserver serves", lambda: server.ask("GET", "/api/v1/namespaces/default"))
    with ThreadPoolExecutor(WRITERS) as threads:
        list(threads.map(write, range(objects)))
        assert len(told) == objects
        writers = [threads.submit(keep_writing, first) for first in range(WRITERS)]
        url = f"etcd://{source.addresses()}"
        with subprocess.Popen(nodes.command("import", url, "--follow"), stderr=subprocess.PIPE, text=True) as importer:
            try:
                assert importer.stderr
                print(importer.stderr.readline(), end="", flush=True)
                # The API server compacts meanwhile.
                time.sleep(45)
                print(nodes.run("compare", url), end="", flush=True)
                server.kill()
                killed = time.monotonic()
                importer.terminate()
                if importer.wait():
                    sys.exit(importer.stderr.read())
                imported = time.monotonic()
                source.kill()
                server.start(nodes)
                until("writes go on", lambda: times[-1] > imported)
                time.sleep(5)
            finally:
                stop.set()
                importer.kill()
        for writer in writers:
            writer.result()
    found = {item["metadata"]["name"]: item for item in until("the objects are listed", lambda: server.ask("GET", OBJECTS))["items"]}
    for name, (version, count) in told.items():
        now = (found[name]["metadata"]["resourceVersion"], int(found[name]["data"]["count"]))
        if now != (version, count) and not count < now[1] <= sent[name]:
            sys.exit(f"{name} is {now} after the move, but {(version, count)} was acknowledged")
    pause = min(at for at in times if at > imported) - killed
    print(f"{objects} objects have kept their versions, after {len(times) - objects} changes")
    print(f"writes paused for {pause:.1f} s, of which the cutover took {imported - killed:.1f} s")
