"""What the applications have written, kept without any server."""

import copy
import random
import time

from redis_data import Command, Contents

DATABASES = [0, 1]
HOUR_MS = 3_600_000
# No deadline passes during a check. An import withholds those of keys up to here, which is about half of them.
WITHHOLD_S = 10 * 3600
# This key counts the rounds of writes, so a copy that has its newest value has caught up.
ROUND = b"round"


class Model:
    """`contents` has the form of `redis_data.contents`."""

    def __init__(self, seed: int) -> None:
        self.random, self.rounds = random.Random(seed), 0
        self.contents: Contents = {}

    def snapshot(self) -> Contents:
        return copy.deepcopy(self.contents)

    def next_round(self) -> list[Command]:
        """Changes the model, and returns the commands that make the same changes on a server."""
        commands: list[Command] = []
        for _ in range(30):
            database = self.random.choice(DATABASES)
            commands += [["SELECT", database], *self.change(database)]
        self.rounds += 1
        self.contents[0, ROUND] = ("string", -1, b"%d" % self.rounds)
        return [*commands, ["SELECT", 0], ["SET", ROUND, self.rounds]]

    def change(self, database: int) -> list[Command]:
        kind = self.random.choice(["string", "list", "hash"])
        key, other = (f"{kind}:{number}".encode() for number in self.random.sample(range(12), 2))
        word, later_ms = b"%d" % self.random.randrange(5), int(time.time() * 1000) + self.random.randint(2, 18) * HOUR_MS
        action = self.random.choice(["write", "write", "write", "expire", "rename", "delete"])
        if action != "write" and (database, key) in self.contents:
            old = self.contents.pop((database, key))
            if action == "expire":
                self.contents[database, key] = (kind, later_ms, old[2])
                return [["PEXPIREAT", key, later_ms]]
            if action == "rename":
                self.contents[database, other] = old
                return [["RENAME", key, other]]
            return [["DEL", key]]
        _, deadline_ms, value = self.contents.get((database, key), (kind, -1, []))
        if kind == "string":
            self.contents[database, key] = (kind, later_ms, word)
            return [["SET", key, word, "PXAT", later_ms]]
        if kind == "list":
            self.contents[database, key] = (kind, deadline_ms, [*value, word])
            return [["RPUSH", key, word]]
        others = [field for field in value if field[0][0] != word]
        self.contents[database, key] = (kind, deadline_ms, sorted([*others, ((word, key), later_ms)]))
        return [["HSET", key, word, key], ["HPEXPIREAT", key, later_ms, "FIELDS", 1, word]]

    def as_commands(self) -> list[Command]:
        """The commands that fill an empty server."""
        commands: list[Command] = []
        for (database, key), (kind, deadline_ms, value) in self.contents.items():
            commands.append(["SELECT", database])
            if kind == "hash":
                for (field, text), at_ms in value:
                    commands += [["HSET", key, field, text], ["HPEXPIREAT", key, at_ms, "FIELDS", 1, field]]
            else:
                commands.append(["SET", key, value] if kind == "string" else ["RPUSH", key, *value])
            if deadline_ms >= 0:
                commands.append(["PEXPIREAT", key, deadline_ms])
        return commands


def differences(wanted: Contents, found: Contents) -> str:
    """Describes the keys that differ; empty if there are none."""
    keys = sorted(key for key in wanted | found if wanted.get(key) != found.get(key))
    lines = [f"\n  {key}: the model has {wanted.get(key)}, but found {found.get(key)}"[:300] for key in keys[:3]]
    return f"{len(keys)} keys differ" + "".join(lines) if keys else ""
