"""A move from Redis into the cluster: a master, its replica, and the import that follows them."""

import json
from typing import Any

from followers import Follower
from nodes import until
from operations.model import WITHHOLD_S
from operations.site import Site, answer, empty, has_round, send
from redis_data import Server


class Move:
    """The applications write to `master`. `other` is its replica, or after a switch the master that it has replaced."""

    def __init__(self, site: Site) -> None:
        self.site, self.port = site, site.nodes.port(1)
        self.master, self.other = site.start_redis(0), site.start_redis(1)
        self.has_two_masters = False
        send(self.master.port, site.model.as_commands())
        empty(site.nodes)
        site.is_importing = True
        flags = ["--withhold-s", str(WITHHOLD_S), *site.random.choice([[], ["--users"]])]
        self.follower = Follower(site.stack, site.binary, site.nodes, "import", self.master.url, *flags)
        self.attach_other()

    def checkpoint(self) -> dict[str, Any]:
        return json.loads(answer(self.port, "GET", "quorate-import:checkpoint") or "{}")

    def is_misled(self) -> bool:
        """Whether the import replicates a master that the applications have left."""
        return self.has_two_masters and until("the checkpoint", self.checkpoint)["masters"][0]["addr"] != address(self.master)

    def catch_up(self) -> None:
        """Waits until the cluster has the applications' writes, if the import can get them."""
        if self.is_misled():
            return
        history = self.master.info("master_replid")

        def has_all() -> bool:
            self.follower.said()
            now = self.checkpoint()
            is_current = now.get("phase") == "following" and not now["needs_copy"] and now["masters"][0]["id"] == history
            return is_current and has_round(self.port, self.site.model.contents)

        until(lambda: f"the import catches up\n{self.follower.said()}", has_all)
        self.site.held = self.site.model.snapshot()

    def attach_other(self) -> None:
        """Makes the other server a replica. The import can be expected to know it once its checkpoint names it."""
        self.other.ask("REPLICAOF", "127.0.0.1", self.master.port)
        self.has_two_masters = False
        until("the replica is attached", lambda: self.other.info("master_link_status") == "up")
        self.catch_up()

        def is_known() -> bool:
            return any(address(self.other) in [one["addr"], *one["replicas"]] for one in self.checkpoint().get("masters", []))

        until(lambda: f"the import knows the replica\n{self.follower.said()}", is_known)

    def promote(self, kills_master: bool) -> None:
        """A failover in which the source itself loses no write."""
        until("the replica has all writes", lambda: has_round(self.other.port, self.site.model.contents))
        if kills_master:
            self.master.kill()
        self.other.ask("REPLICAOF", "NO", "ONE")
        self.master, self.other, self.has_two_masters = self.other, self.master, not kills_master

    def crash(self) -> None:
        """The master dies, perhaps together with the import, and returns empty as a replica."""
        restarts_import = self.site.random.random() < 0.5
        if restarts_import:
            self.follower.kill()
        self.promote(kills_master=True)
        if restarts_import:
            self.follower.start()
        send(self.master.port, self.site.model.next_round())
        self.catch_up()
        self.other = self.site.start_redis(self.other.port - self.site.nodes.port(4))
        self.attach_other()

    def switch(self) -> None:
        """The replica is promoted, and the old master is not told."""
        self.promote(kills_master=False)

    def restart_import(self) -> None:
        self.follower.kill()
        self.resume()

    def resume(self) -> None:
        # A signal must not reach the import before it has begun.
        said = len(self.follower.log.read_text())
        self.follower.start()
        until(self.follower.said, lambda: "following:" in self.follower.said()[said:])

    def cut_over(self) -> None:
        """Only a second master is a cause for refusing. The operator then names the right one, or demotes the other."""
        self.follower.process.terminate()
        if self.follower.process.wait(600) == 0:
            if not self.site.verify("cutover", self.port, self.site.model.contents):
                empty(self.site.nodes)
                send(self.port, self.site.model.as_commands())
            return self.end()
        self.site.refused("cutover", self.has_two_masters, self.follower.log.read_text())
        if self.is_misled() and self.follower.command[2] != self.master.url and self.site.random.random() < 0.5:
            self.follower.command[2] = self.master.url
            self.resume()
            self.catch_up()
            self.has_two_masters = False
        else:
            self.resume()
            self.attach_other()
        self.cut_over()

    def end(self) -> None:
        self.follower.process.kill()
        self.follower.process.wait()
        self.master.kill()
        self.other.kill()
        self.site.is_importing, self.site.held = False, self.site.model.snapshot()


def address(server: Server) -> str:
    return f"127.0.0.1:{server.port}"
