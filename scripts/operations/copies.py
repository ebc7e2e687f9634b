"""Backups, archives and plain exports, and what restoring them must give."""

import dataclasses
import shutil
import subprocess
import time

from nodes import Nodes, until
from operations.site import Site, await_all_commands, empty, send
from redis_data import Contents

# The clocks of the nodes and of this script are the same one, but a time that is marked must not touch a write.
MARGIN_S = 0.3


@dataclasses.dataclass
class Copy:
    # The arguments of `restore`.
    words: list[object]
    contents: Contents
    # A tool may refuse what was copied during an import.
    is_of_import: bool


class Copies:
    def __init__(self, site: Site) -> None:
        self.site, self.archives = site, 0
        self.backups: list[Copy] = []
        self.times: list[Copy] = []
        self.begin_archive()
        site.stack.callback(lambda: self.archiver.kill())

    def begin_archive(self) -> None:
        self.archives += 1
        self.archive = self.site.nodes.directory / f"archive-{self.archives}"
        self.start_archiver()
        self.await_archive(now_ms())

    def start_archiver(self) -> None:
        command = [self.site.binary, "archive", str(self.archive), "--endpoints", self.site.nodes.endpoints()]
        with self.archive.with_suffix(".log").open("a") as log:
            self.archiver = subprocess.Popen(command, stdout=log, stderr=log)

    def await_archive(self, at_ms: int) -> None:
        """Waits until the archive reaches a time. Like a service manager, it restarts an archiver that has exited."""

        def is_archived() -> bool:
            if self.archiver.poll() is not None:
                self.start_archiver()
            ours = [archive for archive in self.site.status()["archives"] if archive["destination"].endswith(self.archive.name)]
            return any(span["to-ms"] > at_ms for archive in ours for span in archive["times"])

        until(lambda: f"the archive reaches {at_ms}\n{self.archive.with_suffix('.log').read_text()}", is_archived)

    def mark_time(self) -> Copy:
        """Notes a time for later restores."""
        self.await_archive(now_ms() - 5000)
        time.sleep(MARGIN_S)
        at_ms = now_ms()
        self.await_archive(at_ms + int(1000 * MARGIN_S))
        self.times.append(Copy([self.archive, "--at", at_ms], self.site.held, self.site.is_importing))
        return self.times[-1]

    def back_up(self) -> None:
        file = self.site.nodes.directory / f"{len(self.backups)}.backup"
        done = self.site.run(self.site.nodes, "backup", file)
        if done.returncode != 0:
            return self.site.refused("backup", self.site.is_importing, done.stderr)
        self.backups.append(Copy([file], self.site.held, self.site.is_importing))
        self.restore("restore of a backup", self.backups[-1], self.site.spare)

    def restore_a_time(self) -> None:
        """Restores the present, and then a time or a backup from earlier in the day."""
        self.restore("restore of a time", self.mark_time(), self.site.spare)
        self.restore("restore of the past", self.site.random.choice(self.times + self.backups), self.site.spare)

    def restore(self, kind: str, copy: Copy, nodes: Nodes, may_refuse: bool = False) -> bool:
        """Returns whether the cluster now has the copy's data."""
        empty(nodes)
        # A partial restore takes another path, even if all keys match.
        flags = self.site.random.choice([[], ["--match", "*"]])
        done = self.site.run(nodes, "restore", *copy.words, *flags)
        kind += " from an import" * copy.is_of_import
        if done.returncode == 0:
            return self.site.verify(kind, nodes.port(1), copy.contents)
        self.site.refused(kind, may_refuse or copy.is_of_import, done.stderr)
        return False

    def export(self) -> None:
        redis, kind = self.site.start_redis(3), "export" + " from an import" * self.site.is_importing
        done = self.site.run(self.site.nodes, "export", redis.url)
        if done.returncode == 0:
            self.site.verify(kind, redis.port, self.site.held)
        else:
            self.site.refused(kind, self.site.is_importing, done.stderr)
        redis.kill()

    def rebuild(self) -> None:
        """All nodes lose their disks, and start again with the same token, while the archiver keeps running."""
        site, last = self.site, self.mark_time()
        site.nodes.kill()
        for number in site.nodes.numbers:
            shutil.rmtree(site.nodes.directory / str(number))
        site.nodes.start(site.binary)
        site.nodes.wait_ready()
        await_all_commands(site.nodes)
        self.await_archive(now_ms())
        newest = dataclasses.replace(last, words=[self.archive])
        is_restored = self.restore("restore after a rebuild", newest, site.nodes, may_refuse=True)
        if not is_restored and not self.restore("restore of the time before a rebuild", last, site.nodes):
            empty(site.nodes)
            send(site.nodes.port(1), site.model.as_commands())
        # A new cluster gets a new archive.
        self.archiver.kill()
        self.archiver.wait()
        site.run(site.nodes, "archive", "--forget", "--all")
        self.begin_archive()


def now_ms() -> int:
    return int(time.time() * 1000)
