"""Reads the cases of Redis commands, and runs them on a server. redis_cases.txt explains their notation."""

import itertools
import pathlib
import re
import shlex
import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from redis_data import Command, Connection, Refusal

from sweep.comparison import Failure, Trial, key_count
from sweep.subjects import (
    BYTES_PER_ELEMENT,
    ELEMENT,
    LIBRARY,
    NEEDS,
    SCRIPT,
    SUBJECTS,
    element_index,
    text,
)

TABLE = pathlib.Path(__file__).with_name("redis_cases.txt")
# So that many cases can share a large key before it has to be filled again.
CHANGES_MAX = 2000
DESTINATION, FAR_DESTINATION = "{k}dest", "{far}dest"
NOTHING: tuple[Any, ...] = (None, 0, [], [None], [0])

# Takes the key of a repetition, and the index of its element.
Word = Callable[[str, int], Any]


class Case(NamedTuple):
    subject: str
    changes: int
    """How many elements a repetition adds, removes or moves."""
    line: str
    may_find_nothing: bool

    @classmethod
    def parse(cls, subject: str, text: str) -> "Case":
        changes, _, line = (part.strip() for part in text.partition("|"))
        return cls(subject, sys.maxsize if changes == "all" else int(changes), line.removesuffix(" => 0"), line.endswith(" => 0"))

    @property
    def name(self) -> str:
        return f"{self.subject}: {self.line}"

    def commands(self) -> set[str]:
        """Named as by COMMAND. Since any second word may be a subcommand, some are no commands."""
        starts = [command.lower().split()[:2] for command in self.line.split(" ; ")]
        return {name for words in starts for name in (words[0], "|".join(words))}


def read_table() -> tuple[list[Case], set[str]]:
    """Returns the cases, with those of a subject together, and the commands that have a reason to have none."""
    cases, excused, subjects = [], set(), []
    for line in TABLE.read_text().splitlines():
        if line.startswith("["):
            subjects = line.strip("[]").split()
        elif found := re.fullmatch(r"none +\| (.+?): .+", line):
            excused.add(found[1].lower().replace(" ", "|"))
        elif line and not line.startswith("#"):
            cases += [Case.parse(subject, line) for subject in subjects]
    return sorted(cases, key=lambda case: list(SUBJECTS).index(case.subject)), excused


def list_commands(port: int) -> dict[str, bool]:
    """The server's commands and subcommands, and for each whether it works on keys."""
    entries = [entry for command in Connection(port).ask("COMMAND") for entry in (command, *command[9])]
    return {name.decode(): bool(first_key or key_specs or "@keyspace" in categories) for name, _, _, first_key, _, _, categories, _, key_specs, _ in entries}


def raise_refusal(replies: list[Any]) -> None:
    """Also looks into the replies of EXEC and of commands on several elements."""
    for reply in replies:
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, Refusal):
                raise Failure(part)


class Runner:
    """Keeps the keys of one subject on a server, and fills them again when cases have changed too much of them."""

    def __init__(self, port: int) -> None:
        self.connection, self.known = Connection(port), list_commands(port)
        # A command on a large key may take minutes on a slow build.
        self.connection.socket.settimeout(600)
        self.filled, self.changed = ("", 0, 0), 0
        self.serials = itertools.count(1)

    def send(self, commands: list[Command]) -> list[Any]:
        replies = self.connection.pipeline(commands)
        raise_refusal(replies)
        return replies

    def fill(self, subject: str, size: int, keys: int = 1, room: int = 0) -> None:
        """Makes sure of so many keys, in each of which `room` elements may still be changed."""
        if self.filled[:2] == (subject, size) and self.filled[2] >= keys and self.changed + room <= changes_allowed(size):
            return
        self.empty()
        commands = (command for key in range(keys) for command in SUBJECTS[subject](f"{{k}}{key}", size))
        while pipeline := list(itertools.islice(commands, 1000)):
            self.send(pipeline)
        self.filled, self.changed = (subject, size, keys), 0

    def empty(self) -> None:
        self.filled = ("", 0, 0)
        self.send([["FLUSHALL"]])

    def supports(self, case: Case) -> bool:
        needed = [NEEDS.get(case.subject, "PING"), *(command.split()[0] for command in case.line.split(" ; "))]
        return all(name.lower() in self.known for name in needed)

    def constant(self, name: str, size: int) -> Any:
        """A placeholder that is the same in all repetitions. Those that ask the server describe the first key."""

        def ask(command: str, *words: Any) -> Any:
            return self.send([[command, "{k}0", *words]])[0]

        makers: dict[str, Callable[[], Any]] = {
            "dest": lambda: DESTINATION,
            "far": lambda: FAR_DESTINATION,
            "size": lambda: size,
            "half": lambda: size // 2,
            "middle": lambda: ELEMENT.format(size // 2),
            "script": lambda: SCRIPT,
            "function": lambda: self.send([["FUNCTION", "LOAD", "REPLACE", LIBRARY]])[0],
            "sha": lambda: self.send([["SCRIPT", "LOAD", SCRIPT]])[0],
            "value": lambda: text(size),
            "dump": lambda: ask("DUMP"),
            "mark": lambda: ask("WATCHMARK")[0],
            "header": lambda: ask("BF.SCANDUMP", 0)[1],
            "chunk_end": lambda: ask("BF.SCANDUMP", 1)[0],
            "chunk": lambda: ask("BF.SCANDUMP", 1)[1],
        }
        return makers[name]()

    def compile(self, word: str, size: int) -> Word:
        """The client must be fast, or a round would be over before the server has had enough to do."""
        varying: dict[str, Word] = {
            "key": lambda key, _: key,
            "element": lambda _, index: ELEMENT.format(index),
            "index": lambda _, index: index,
            "offset": lambda _, index: index * BYTES_PER_ELEMENT,
            "serial": lambda *_: next(self.serials),
        }

        def part(text: str) -> Word:
            if text[0] == "$" and text[1:] in varying:
                return varying[text[1:]]
            value = self.constant(text[1:], size) if text[0] == "$" else text
            return lambda *_: value

        parts = [part(text) for text in re.findall(r"\$\w+|[^$]+", word)]
        return parts[0] if len(parts) == 1 else lambda key, index: "".join(str(one(key, index)) for one in parts)

    def prepare(self, case: Case, size: int) -> Trial | None:
        if not self.supports(case):
            return None
        allowed = changes_allowed(size)
        keys = key_count(size) if case.changes and case.subject != "keys" else 1
        self.fill(case.subject, size, keys, room=min(max(case.changes, allowed // 2), allowed) if case.changes else 0)
        changed_before = self.changed
        commands = [[(nth, self.compile(word, size)) for nth, word in expand_groups(command, size)] for command in case.line.split(" ; ")]
        group = 1 + max(nth for words in commands for nth, _ in words)

        def repetition(number: int) -> list[Command]:
            step, key = divmod(number, keys)
            name, indexes = f"{{k}}{key}", [element_index(size, changed_before, step * group + nth) for nth in range(group)]
            return [[word(name, indexes[nth]) for nth, word in words] for words in commands]

        def send(numbers: range) -> None:
            self.changed = changed_before + (numbers[-1] // keys + 1) * case.changes
            try:
                replies = self.send([command for number in numbers for command in repetition(number)])
                if not case.may_find_nothing and any(reply in NOTHING for reply in replies[len(commands) - 1 :: len(commands)]):
                    raise Failure("the reply is null, empty or 0")
            except Failure:
                self.empty()
                raise

        def delete_destination() -> None:
            # Each repetition has replaced the result of the one before. This charges for the last result too.
            if re.search(r"\$(dest|far)", case.line):
                self.send([["DEL", FAR_DESTINATION if "$far" in case.line else DESTINATION]])

        if not case.changes:
            return Trial(send, finish=delete_destination)
        return Trial(send, min(keys * max((allowed - changed_before) // case.changes, 1), CHANGES_MAX), delete_destination)


def changes_allowed(size: int) -> int:
    return size // 10


def expand_groups(command: str, size: int) -> Iterator[tuple[int, str]]:
    """Each word comes with the number of its group's repetition, which chooses its element."""
    for count, group, plain in re.findall(r"<(\d+) ([^>]+)>|([^<]+)", command):
        yield from ((0, word) for word in shlex.split(plain))
        yield from ((nth, word) for nth in range(min(int(count or 0), size)) for word in group.split())
