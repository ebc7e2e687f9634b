"""Clusters that serve etcd's API on loopback, of Quorate or of etcd, and the faults that strike them."""

import json
import os
import pathlib
import random
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from concurrent.futures import Future, wait
from typing import Any, Self

from nodes import Nodes, free_base, until

API_OFFSET, PEER_OFFSET = 10, 100
GROUP_BASE = 7000
REQUEST_LIMIT_MIN = 1024
PASSWORD = "sesame"


def iptables(rule: str) -> None:
    subprocess.check_call(["iptables", *rule.split()])


def post(url: str, body: object, token: str = "") -> Any:
    headers = {"Content-Type": "application/json"} | ({"Authorization": token} if token else {})
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=20) as response:
        return json.load(response)


class Cluster(Nodes):
    """Quorate's nodes, which serve within a `with`."""

    def __init__(self, binary: str, count: int = 3, progress_ms: int = 600_000, cuttable: bool = False) -> None:
        super().__init__(free_base(count), count)
        self.binary, self.progress_ms, self.cuttable = binary, progress_ms, cuttable
        self.more_flags: list[str] = []
        self.killed: list[int] = []
        self.cut_links: set[frozenset[int]] = set()

    def __enter__(self) -> Self:
        try:
            for number in self.numbers:
                if self.cuttable:
                    # On loopback all connections have the same address. So the firewall tells the nodes by their groups.
                    owner = f"-m owner --gid-owner {GROUP_BASE + number}"
                    iptables(f"-A OUTPUT {owner} -m conntrack --ctstate NEW -j CONNMARK --set-mark {number}")
                self.launch(number)
            self.wait_serving()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *failure: object) -> None:
        if any(failure):
            for number in self.processes:
                print(f"The log of node {number} ends:\n{self.log(number)[-1000:]}")
        super().__exit__()
        if self.cuttable:
            iptables("--flush")

    def address(self, number: int) -> str:
        return f"127.0.0.1:{self.port(number) + API_OFFSET}"

    def addresses(self) -> str:
        return ",".join(map(self.address, self.numbers))

    def launcher(self, number: int) -> list[str]:
        return ["setpriv", "--clear-groups", "--regid", str(GROUP_BASE + number)] if self.cuttable else []

    def launch(self, number: int) -> None:
        self.flags = ["--etcd-listen", self.address(number), "--etcd-progress-ms", str(self.progress_ms), *self.more_flags]
        self.start(*self.launcher(number), self.binary, only=number)

    def configure(self, tick_ms: int, election_ticks: int, txn_ops: int, request_bytes: int) -> None:
        """For the nodes that start from now on. Each has a replica, as each member of etcd does."""
        self.more_flags = [f"--tick-ms={tick_ms}", f"--election-ticks={election_ticks}", f"--replicas={len(self.numbers)}"]
        self.more_flags += [f"--etcd-txn-ops-max={txn_ops}", f"--etcd-request-bytes-max={max(request_bytes, REQUEST_LIMIT_MIN)}"]

    def set_quota(self, size: int) -> None:
        self.run("ctl", "etcd", "quota", "default", str(size))

    def command(self, *words: str) -> list[str]:
        return [self.binary, *words, "--endpoints", self.endpoints()]

    def run(self, *words: str) -> str:
        return subprocess.check_output(self.command(*words), text=True)

    def bind(self, name: str, *rules: str) -> None:
        """Makes a user for the key space of the same name."""
        self.run("shell", "ACL", "SETUSER", name, "on", f"etcd={name}", "~*", "+@all", *rules)

    def add_users(self) -> None:
        """Demands a login. `root` may do anything, `writer` may read and write the keys that begin with `a`, and `reader` read them."""
        for name, rules in {"root": "~* +@all", "writer": "~a* +get +set +del", "reader": "~a* +get"}.items():
            self.run("shell", "ACL", "SETUSER", name, "on", f">{PASSWORD}", "etcd=default", *rules.split())
        self.run("shell", "ACL", "SETUSER", "default", "resetpass", f">{PASSWORD}")

        def refuses(number: int) -> bool:
            try:
                post(f"http://{self.address(number)}/v3/kv/range", {"key": "AA=="})
            except urllib.error.HTTPError:
                return True
            return False

        until("all nodes demand a login", lambda: all(map(refuses, self.numbers)), 60)

    def check_alive(self) -> None:
        for number, process in self.processes.items():
            if process.poll() is not None:
                raise SystemExit(f"node {number} has ended: {self.log(number)[-2000:]}")

    def wait_serving(self) -> None:
        """Waits until each node answers a linearizable read."""

        def serves(number: int) -> bool:
            self.check_alive()
            try:
                urllib.request.urlopen(f"http://{self.address(number)}/v3/kv/range", b'{"key": "AA=="}', timeout=2).close()
            except OSError:
                return False
            return True

        until("all nodes serve", lambda: all(map(serves, self.numbers)), 60)

    def wait_listening(self, number: int) -> None:
        def listens() -> bool:
            if self.processes[number].poll() is not None:
                raise SystemExit(f"node {number} has ended: {self.log(number)[-2000:]}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port(number) + API_OFFSET)) == 0

        until(f"node {number} listens", listens, 60)

    def set_link(self, one: int, other: int, is_cut: bool) -> None:
        """Drops all packets between two nodes, or stops that."""
        link = frozenset((one, other))
        if is_cut != (link in self.cut_links):
            self.cut_links ^= {link}
            for caller, called in ((one, other), (other, one)):
                match = f"-p tcp -m connmark --mark {caller} -m multiport --ports {self.port(called) + PEER_OFFSET}"
                iptables(f"{'-A' if is_cut else '-D'} INPUT {match} -j DROP")

    def strike(self, fault: str, number: int, seconds: float) -> None:
        """A kill, a pause or a partition, and the recovery from it. A node that is cut off still hears its clients."""
        process = self.processes[number]
        if fault == "kill":
            process.kill()
            process.wait()
            time.sleep(seconds)
            self.launch(number)
        elif fault == "pause":
            process.send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            process.send_signal(signal.SIGCONT)
        else:
            port = self.port(number) + PEER_OFFSET
            iptables(f"-A INPUT -p tcp -m multiport --ports {port} -j DROP")
            iptables(f"-A INPUT -p tcp -m connmark --mark {number} -j DROP")
            time.sleep(seconds)
            iptables("--flush INPUT")
        self.wait_serving()

    def lose_majority(self, fault: str, survivor: int) -> None:
        """Kills or pauses the other nodes, until `recover`."""
        for number, process in self.processes.items():
            if number != survivor:
                process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
                if fault == "kill":
                    process.wait()
                    self.killed.append(number)

    def recover(self) -> None:
        while self.killed:
            self.launch(self.killed.pop())
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
        self.wait_serving()

    def strike_until(self, end: Future[str], faults: list[str], chance: random.Random, rest: float) -> int:
        """Each fault strikes every node in turn, and so the leader too. Returns their number."""
        count, first = 0, chance.randrange(len(self.numbers))
        while not wait([end], rest).done:
            turn, place = divmod(count, len(self.numbers))
            fault, number = faults[turn % len(faults)], self.numbers[(first + place) % len(self.numbers)]
            print(f"{fault} of node {number}", flush=True)
            self.strike(fault, number, chance.uniform(1.5, 3.5))
            count += 1
        return count


class Etcd(Cluster):
    """The same of a real etcd."""

    def configure(self, tick_ms: int, election_ticks: int, txn_ops: int, request_bytes: int) -> None:
        self.more_flags = [f"--heartbeat-interval={tick_ms}", f"--election-timeout={tick_ms * election_ticks}"]
        self.more_flags += [f"--max-txn-ops={txn_ops}", f"--max-request-bytes={request_bytes}"]

    def set_quota(self, size: int) -> None:
        """etcd takes it only at its start."""
        self.more_flags.append(f"--quota-backend-bytes={size}")
        self.kill()
        for number in self.numbers:
            self.launch(number)
        self.wait_serving()

    def add_users(self) -> None:
        url = f"http://{self.address(1)}/v3/auth"
        for name, access in {"root": "", "writer": "READWRITE", "reader": "READ"}.items():
            post(f"{url}/user/add", {"name": name, "password": PASSWORD})
            post(f"{url}/role/add", {"name": name})
            post(f"{url}/user/grant", {"user": name, "role": name})
            if access:
                post(f"{url}/role/grant", {"name": name, "perm": {"permType": access, "key": "YQ==", "range_end": "Yg=="}})
        post(f"{url}/enable", {})

    def peer_url(self, number: int) -> str:
        return f"http://127.0.0.1:{self.port(number) + PEER_OFFSET}"

    def member_flags(self, number: int) -> list[str]:
        words = [f"--name={number}", f"--data-dir={self.directory}/{number}", f"--initial-advertise-peer-urls={self.peer_url(number)}"]
        return [*words, "--initial-cluster=" + ",".join(f"{one}={self.peer_url(one)}" for one in self.numbers)]

    def restore(self, etcdutl: str, snapshot: pathlib.Path) -> None:
        """Makes the members' data from a snapshot file, before they start."""
        for number in self.numbers:
            words = [etcdutl, "snapshot", "restore", str(snapshot), *self.member_flags(number)]
            if (result := subprocess.run(words, capture_output=True, text=True, check=False)).returncode:
                raise SystemExit(f"etcdutl cannot restore {snapshot.name}: {result.stderr}")

    def launch(self, number: int) -> None:
        words = [*self.launcher(number), self.binary, *self.member_flags(number), f"--listen-peer-urls={self.peer_url(number)}", "--log-level=warn"]
        words += [f"--{flag}-client-urls=http://{self.address(number)}" for flag in ("listen", "advertise")]
        words += [f"--watch-progress-notify-interval={self.progress_ms}ms", *self.more_flags]
        with open(self.directory / f"{number}.log", "a") as log:
            self.processes[number] = subprocess.Popen(words, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})
