"""What the applications run on. Each has three `ports` for the three workers, and a process to kill."""
import contextlib, itertools, time

from apps import children
from nodes import Nodes, until
from reference import Redis, Wire, ask

PERSISTENCE = {
    "snapshots": [],
    "everysec": ["--appendonly", "yes", "--appendfsync", "everysec"],
    "always": ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"],
}


class Cluster:
    title = "three nodes of Quorate"

    def __init__(self, stack, base, binary):
        self.binary, self.nodes = binary, stack.enter_context(Nodes(base))
        self.ports = [self.nodes.port(number) for number in self.nodes.numbers]
        self.turns = itertools.cycle(self.ports)
        self.nodes.start(binary)
        self.nodes.wait_ready()
        until("the cluster has databases", lambda: all(ask(port, "SELECT", 1) == b"+OK\r\n" for port in self.ports), 60)

    def leader(self):
        """The databases lie with slot 0, which is that of the empty key. In cluster mode only its leader serves that."""
        for port in self.ports:
            with contextlib.suppress(OSError), Wire(port) as wire:
                wire.ask("QUORATE", "MODE", "cluster")
                if wire.ask("EXISTS", "") == b":0\r\n":
                    return port

    def victim(self):
        if children.DATABASE == 0:
            return next(self.turns)
        return until("the shard of the databases has a leader", self.leader, 60)

    def kill(self, port):
        process = self.nodes.processes[port - self.nodes.base]
        process.kill()
        process.wait()

    def recover(self, port):
        self.nodes.start(self.binary, only=port - self.nodes.base)
        self.nodes.wait_ready()

    def processes(self):
        return list(self.nodes.processes.values())

    def logs(self):
        return [self.nodes.directory / f"{number}.log" for number in self.nodes.numbers]


class OneRedis:
    def __init__(self, stack, base, persistence):
        self.title = f"one Redis (persistence: {persistence})"
        self.flags, self.ports = PERSISTENCE[persistence], [base] * 3
        self.primary = stack.enter_context(Redis(base, *self.flags))

    def victim(self):
        return self.ports[0]

    def kill(self, _):
        self.primary.kill()

    def recover(self, _):
        self.primary.start()

    def processes(self):
        return [self.primary.process]

    def logs(self):
        return [self.primary.log]


class RedisWithReplica(OneRedis):
    """The replica is promoted and takes over the primary's port, as with a floating address. Then it gets a new replica."""

    def __init__(self, stack, base, persistence):
        super().__init__(stack, base, persistence)
        self.title = f"Redis with a replica (persistence: {persistence})"
        self.stack, self.spare = stack, base + 100
        self.add_replica()

    def add_replica(self):
        ask(self.ports[0], "CONFIG", "SET", "repl-diskless-sync-delay", 0)
        self.replica = self.stack.enter_context(Redis(self.spare, *self.flags, "--replicaof", "127.0.0.1", self.ports[0]))
        until("the replica follows", lambda: b"master_link_status:up" in ask(self.spare, "INFO", "replication"), 60)
        # The primary streams to a new replica only after that one's first acknowledgement, which comes within a second.
        time.sleep(1)

    def recover(self, port):
        for words in (("REPLICAOF", "NO", "ONE"), ("CONFIG", "SET", "port", port)):
            if (reply := ask(self.spare, *words)) != b"+OK\r\n":
                raise SystemExit(f"the failover has failed: {words}: {reply}")
        self.primary = self.replica
        self.add_replica()
