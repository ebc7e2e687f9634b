"""A Redis without persistence that a following export keeps current."""

import time

from followers import Follower
from nodes import until
from operations.site import Site, has_round

MARKER = b"quorate:export"
# The cluster warns of an export that is a minute behind.
WARNING_S = 90


class Standby:
    def __init__(self, site: Site) -> None:
        self.site, self.redis = site, site.start_redis(2)
        state = str(site.nodes.directory / "export")
        self.follower = Follower(site.stack, site.binary, site.nodes, "export", self.redis.url, "--state", state)
        self.command, self.started_at = self.follower.command, 0
        self.await_start()

    def is_running(self) -> bool:
        return self.follower.process.poll() is None

    def said(self) -> str:
        """What the latest run has printed."""
        return self.follower.log.read_text()[self.started_at :]

    def start(self, *flags: str) -> None:
        self.started_at, self.follower.command = len(self.follower.log.read_text()), [*self.command, *flags]
        self.follower.start()
        self.await_start()

    def await_start(self) -> None:
        until(self.said, lambda: not self.is_running() or "following," in self.said())

    def catch_up(self) -> bool:
        """Restarts the export as the manual says, if it has ended. Returns False if it refuses, as it may during an import."""
        restarts = [[], [], ["--copy-again"]]
        while True:
            until(self.said, lambda: not self.is_running() or has_round(self.redis.port, self.site.held))
            if self.is_running():
                return True
            if not restarts:
                self.site.refused("standby", self.site.is_importing, self.said())
                return False
            self.start(*restarts.pop(0))

    def stop(self) -> None:
        """Interrupts the export, which catches up first. Sometimes it then detaches the standby, and begins anew."""
        if not self.catch_up():
            return
        self.follower.process.terminate()
        if self.follower.process.wait(600) != 0:
            return self.site.refused("standby", self.site.is_importing, self.said())
        self.site.verify("standby", self.redis.port, self.site.held, allowed=(MARKER,))
        if self.site.random.random() < 0.3:
            detach = self.site.run(self.site.nodes, "export", self.redis.url, "--detach", *self.command[3:5])
            if detach.returncode == 0:
                self.site.verify("detach", self.redis.port, self.site.held)
            else:
                self.site.refused("detach", False, detach.stderr)
            self.redis.ask("FLUSHALL")
        self.start()

    def restart(self) -> None:
        """The standby restarts from a file that it has just saved."""
        self.redis.ask("SAVE")
        self.redis.kill()
        self.redis = self.site.start_redis(2, keeps_data=True)

    def lose(self) -> None:
        """The standby restarts empty. Unless the export copies it anew by itself, the cluster must warn."""
        if not self.catch_up():
            return
        until("the status lists the export", lambda: any(export["usable"] for export in self.site.status()["exports"]))
        self.redis.kill()
        self.redis = self.site.start_redis(2)
        end = time.monotonic() + WARNING_S
        while not any(f":{self.redis.port}" in warning for warning in self.site.status()["warnings"]):
            if has_round(self.redis.port, self.site.held):
                break
            if time.monotonic() > end:
                return self.site.fault("lost standby", f"after {WARNING_S} s the status is: {self.site.status()['headline']}")
            time.sleep(1)
        self.site.outcomes["lost standby: right"] += 1
