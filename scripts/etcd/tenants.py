"""Many key spaces in one cluster: certificates that choose one, moves of their shards, and what idle ones cost."""

import json
import os
import pathlib
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from etcd.clusters import Cluster, post
from nodes import free_base, until


class TlsCluster(Cluster):
    """Its port for etcd's clients takes TLS with client certificates, and plain connections."""

    def __init__(self, binary: str, count: int) -> None:
        super().__init__(binary, count)
        self.tls_base = free_base(count)
        self.cert("ca")
        self.cert("node", "127.0.0.1")

    def cert(self, *words: str) -> None:
        subprocess.run([self.binary, "cert", "--dir", self.directory, *words], check=True, capture_output=True)

    def launch(self, number: int) -> None:
        files = {"tls-cert": "node.crt", "tls-key": "node.key", "tls-client-ca": "ca.crt"}
        self.more_flags = [f"--{flag}={self.directory / name}" for flag, name in files.items()]
        self.more_flags += [f"--tls-listen=127.0.0.1:{self.tls_base + number}"]
        super().launch(number)

    def add_tenant(self, name: str) -> list[str]:
        """Returns the flags for its kube-apiserver."""
        self.run("ctl", "etcd", "create", name)
        self.bind(name)
        self.cert("client", name)
        files = {"cafile": "ca.crt", "certfile": f"client.{name}.crt", "keyfile": f"client.{name}.key"}
        return [f"--etcd-{flag}={self.directory / file}" for flag, file in files.items()]

    def check_certificate_without_user(self) -> None:
        self.cert("client", "nobody")
        context = ssl.create_default_context(cafile=self.directory / "ca.crt")
        context.load_cert_chain(self.directory / "client.nobody.crt", self.directory / "client.nobody.key")
        try:
            urllib.request.urlopen(f"https://{self.address(1)}/v3/kv/range", b'{"key": "AA=="}', context=context)
        except urllib.error.HTTPError as refusal:
            assert b"no enabled user" in refusal.read()
        else:
            sys.exit("a certificate without a user is served")

    def move_leader_away(self, name: str) -> None:
        """Moves the leading replica of a key space to a store that has none."""

        def has_moved() -> bool:
            row = next(row for row in json.loads(self.run("ctl", "etcd", "list", "--json")) if row["name"] == name)
            spare = set(self.numbers) - set(row["stores"])
            words = self.command("ctl", "replica", "move", *map(str, [row["shard"], row["leader"], *spare]))
            return bool(spare and row["leader"]) and subprocess.call(words) == 0

        until(f"the shard of {name} moves", has_moved)


def report_use(nodes: Cluster, what: str, seconds: int = 20) -> None:
    def spent() -> list[float]:
        stats = [pathlib.Path(f"/proc/{process.pid}/stat").read_text().split() for process in nodes.processes.values()]
        return [(int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK") for stat in stats]

    before = spent()
    time.sleep(seconds)
    shares = ", ".join(f"{100 * (new - old) / seconds:.1f}" for old, new in zip(before, spent(), strict=True))
    pages = max(int(pathlib.Path(f"/proc/{process.pid}/statm").read_text().split()[1]) for process in nodes.processes.values())
    print(f"{what}: the nodes use {shares} % of a core, and at most {pages * os.sysconf('SC_PAGE_SIZE') >> 20} MiB each", flush=True)


def create_many(nodes: Cluster, count: int) -> None:
    def create(number: int) -> None:
        post(f"http://127.0.0.1:{nodes.port(1) + 200}/v1/etcd-create", {"name": f"tenant-{number}"})
        nodes.bind(f"tenant-{number}", "nopass")

    began = time.monotonic()
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(create, range(count)))
    print(f"{count} key spaces and their users are created in {time.monotonic() - began:.0f} s", flush=True)

    def are_spread() -> bool:
        leaders = [row["leader"] for row in json.loads(nodes.run("ctl", "etcd", "list", "--json")) if row["state"] == "serving"]
        return len(leaders) == count + 1 and all(leaders.count(number) > count / len(nodes.numbers) - 10 for number in nodes.numbers)

    until("the leaders are spread", are_spread, 600)
    time.sleep(20)
    report_use(nodes, "idle")
