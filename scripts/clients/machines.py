"""Three machines on loopback, with Quorate or with Redis and Sentinel, and the faults that can strike one of them.

All servers have TLS and a password. The ports are fixed and the firewall is changed, so this needs a network namespace of its own.
"""

import os
import re
import shlex
import signal
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import redis
from nodes import Nodes, until

NUMBERS = [1, 2, 3]
# Machine N listens on BASE + N for clients, and 100, 200 and 300 above that for peers, HTTP and Sentinel clients.
BASE = 7000
SENTINEL_BASE = BASE + 300
PASSWORD = "sesame"
# With `--schedule off`, this node leads shard 1, which has the databases from 1 on.
LEADER = 2
FAULTS = {
    "kill": "gets kill -9",
    "stop": "gets SIGSTOP",
    "partition": "is cut off from the other machines",
    "unplug": "is cut off from the clients too",
}


def iptables(rule: str) -> None:
    subprocess.check_call(["iptables", *rule.split()])


class Machines:
    """`files` has the certificates. Whatever is started ends with `stack`."""

    def __init__(self, files: Path, stack: ExitStack) -> None:
        self.files, self.stack = files, stack
        self.processes: dict[int, list[subprocess.Popen[bytes]]] = {number: [] for number in NUMBERS}
        self.sentinel_ports = [SENTINEL_BASE + number for number in NUMBERS]
        # On loopback all connections have the same address. So each machine's processes have a group of their own, by which
        # the firewall marks the connections that they open.
        stack.callback(iptables, "--flush")
        for number in NUMBERS:
            iptables(f"-A OUTPUT -m owner --gid-owner {BASE + number} -m conntrack --ctstate NEW -j CONNMARK --set-mark {number}")

    def launcher(self, number: int) -> list[str]:
        return ["setpriv", "--clear-groups", "--regid", str(BASE + number)]

    def ask(self, port: int, command: str) -> Any:
        """None if the server does not answer, or answers with an error."""
        client: Any = redis.Redis("127.0.0.1", port, password=PASSWORD, ssl=True, ssl_ca_certs=str(self.files / "ca.crt"))
        with suppress(redis.RedisError), client:
            return client.execute_command(*command.split())
        return None

    def master_named_by(self, port: int) -> int:
        """The number of the master's machine, or 0."""
        address = self.ask(port, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
        return int(address[1]) - BASE if address else 0

    def start_quorate(self, quorate: str, sentinel_on_client_port: bool) -> int:
        """Returns the number of the master. It also leads the clients' shard, so they must wait for an election too."""
        nodes = self.stack.enter_context(Nodes(BASE))

        def start(number: int) -> None:
            nodes.flags = ["--requirepass", PASSWORD, "--schedule", "off"]
            nodes.flags += ["--tls-cert", self.files / "node.crt", "--tls-key", self.files / "node.key"]
            if not sentinel_on_client_port:
                nodes.flags += ["--sentinel-listen", f"127.0.0.1:{SENTINEL_BASE + number}"]
            nodes.start(*self.launcher(number), quorate, only=number)
            self.processes[number] = [nodes.processes[number]]

        def leader_is_master() -> bool:
            """A leadership that is transferred returns, so the master is moved instead, by a restart."""
            master = until("all Sentinels name one master", self.agreed_master)
            if master != LEADER:
                nodes.processes[master].terminate()
                nodes.processes[master].wait()
                until("another node is master", lambda: self.master_named_by(SENTINEL_BASE + LEADER) not in (0, master))
                start(master)
                nodes.wait_ready()
            return master == LEADER

        for number in NUMBERS:
            start(number)
        nodes.wait_ready()
        if sentinel_on_client_port:
            # There each node names itself, and clients take the first in their list.
            self.sentinel_ports = [BASE + number for number in NUMBERS]
        else:
            until(f"node {LEADER} is master", leader_is_master)
        shards = [quorate, "ctl", "shards", "--cacert", str(self.files / "ca.crt")]
        shards += ["--endpoints", f"rediss://:{PASSWORD}@127.0.0.1:{BASE + LEADER}"]
        until(f"node {LEADER} leads shard 1", lambda: re.search(rf"(?m)^1 +0-\d+ +{LEADER} ", subprocess.getoutput(shlex.join(shards))))
        return LEADER

    def agreed_master(self) -> int:
        named = set(map(self.master_named_by, self.sentinel_ports))
        return named.pop() if len(named) == 1 else 0

    def start_redis(self, down_after_ms: int) -> int:
        """Each machine has a Redis and a Sentinel, both the program in QUORATE_REDIS_8. Returns the number of the master."""
        master = f"127.0.0.1 {BASE + 1}"
        for number in NUMBERS:
            settings = [f"masterauth {PASSWORD}", "repl-diskless-sync-delay 0", f"replicaof {master}" * (number > 1)]
            self.start_redis_server(number, BASE + number, settings)
        for number in NUMBERS[1:]:
            until("a replica is in sync", lambda port=BASE + number: b"connected" in (self.ask(port, "ROLE") or []))
        for number in NUMBERS:
            settings = [f"monitor mymaster {master} 2", f"auth-pass mymaster {PASSWORD}", f"down-after-milliseconds mymaster {down_after_ms}"]
            self.start_redis_server(number, SENTINEL_BASE + number, [f"sentinel {setting}" for setting in settings], "--sentinel")
        for port in self.sentinel_ports:
            for kind in ("SENTINELS", "REPLICAS"):
                command = f"SENTINEL {kind} mymaster"
                until("a Sentinel knows the others", lambda port=port, command=command: len(self.ask(port, command) or []) == 2)
        return 1

    def start_redis_server(self, number: int, port: int, settings: list[str], *flags: str) -> None:
        directory = self.files / str(port)
        directory.mkdir()
        common = [f"dir {directory}", "bind 127.0.0.1", "port 0", f"tls-port {port}", f"requirepass {PASSWORD}", "logfile log"]
        common += [f"tls-cert-file {self.files}/node.crt", f"tls-key-file {self.files}/node.key", f"tls-ca-cert-file {self.files}/ca.crt"]
        common += ["tls-auth-clients no", "tls-replication yes"]
        (directory / "conf").write_text("\n".join(common + settings))
        process = subprocess.Popen([*self.launcher(number), os.environ["QUORATE_REDIS_8"], directory / "conf", *flags])
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        self.processes[number].append(process)

    def strike(self, fault: str, number: int) -> None:
        if fault in ("kill", "stop"):
            for process in self.processes[number]:
                process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
            return
        ports = ",".join(str(BASE + number + offset) for offset in (0, 100, 200, 300))
        # The clients' connections have no mark.
        spare_clients = "-m connmark ! --mark 0" * (fault == "partition")
        iptables(f"-A INPUT -p tcp -m connmark ! --mark {number} {spare_clients} -m multiport --ports {ports} -j DROP")
        iptables(f"-A INPUT -p tcp -m connmark --mark {number} -m multiport ! --ports {ports} -j DROP")
