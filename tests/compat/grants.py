#!/usr/bin/env python3
"""Upgrades a cluster whose users have etcd's and TiKV's keys without a grant, by the changelog's steps.

usage: grants.py OLD NEW, where OLD is 0.1.5
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable

from check import Client

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import Nodes, free_base, until

OLD, NEW = map(os.path.abspath, sys.argv[1:3])
EVERYTHING = {"redis", "raw", "etcd"}
LOGIN = {"QUORATE_PASSWORD": "secret"}
GRANTS = {"cache": "redis", "tikv": "raw", "both": "redis,etcd"}


def etcd_port(nodes: Nodes, number: int) -> int:
    return nodes.port(number) + 10


def start(nodes: Nodes, number: int, binary: str, *variables: str) -> None:
    if process := nodes.processes.get(number):
        process.terminate()
        process.wait()
    nodes.start("env", f"QUORATE_ETCD_LISTEN=127.0.0.1:{etcd_port(nodes, number)}", *variables, binary, only=number)


def ask(nodes: Nodes, number: int, user: str, line: str) -> object:
    client = Client(nodes.port(number))
    client("AUTH", user, "secret")
    return client(*line.split())


def read_etcd(nodes: Nodes, number: int, user: str) -> None:
    def post(path: str, body: dict[str, str], **headers: str) -> dict[str, str]:
        request = urllib.request.Request(f"http://127.0.0.1:{etcd_port(nodes, number)}/v3/{path}", json.dumps(body).encode(), headers)
        return json.load(urllib.request.urlopen(request, timeout=30))

    post("kv/range", {"key": "aw=="}, Authorization=post("auth/authenticate", {"name": user, "password": "secret"})["token"])


def is_allowed(call: Callable[..., object], *arguments: object) -> bool:
    """Repeats the call until it is answered or forbidden."""

    def attempt() -> list[bool]:
        try:
            call(*arguments)
        except OSError as error:
            is_forbidden = error.code == 403 if isinstance(error, urllib.error.HTTPError) else str(error).startswith("NOPERM")
            return [False] if is_forbidden else []
        return [True]

    return until(f"an answer to {arguments[1:]}", attempt)[0]


def expect(nodes: Nodes, when: str, wanted: dict[str, set[str]]) -> None:
    nodes.wait_ready()
    for number in nodes.numbers:
        for user, spaces in wanted.items():
            found = {
                "redis": is_allowed(ask, nodes, number, user, "GET k"),
                "raw": is_allowed(ask, nodes, number, user, "RAW GET k"),
                "etcd": is_allowed(read_etcd, nodes, number, user),
            }
            if {space for space in found if found[space]} != spaces:
                sys.exit(f"{when}, at node {number}, {user} has {found}")
    print(f"{when}: right")


def has_version(nodes: Nodes, number: int, version: int) -> bool:
    with contextlib.suppress(OSError):
        info = ask(nodes, number, "default", "INFO server")
        return isinstance(info, bytes) and int(info.split(b"quorate_cluster_version:")[1].split()[0]) >= version
    return False


def main() -> None:
    with Nodes(free_base(13), flags=["--requirepass=secret", "--shards=1"]) as nodes:

        def roll(binary: str) -> None:
            for number in nodes.numbers:
                start(nodes, number, binary, "QUORATE_HOLD_UPGRADES=on")
                nodes.wait_ready()

        for number in nodes.numbers:
            start(nodes, number, OLD)
        until("the cluster has formed", lambda: has_version(nodes, 1, 19))
        users = {user: EVERYTHING for user in (*GRANTS, "forgotten")}
        for user in users:
            is_allowed(ask, nodes, 1, "default", f"ACL SETUSER {user} on >secret ~* +@all -@admin")
        expect(nodes, "before", users)

        start(nodes, 1, NEW)
        if nodes.processes[1].wait(120) != 2 or not re.search("HOLD_UPGRADES=on: .*: both, cache, forgotten, tikv;", nodes.log(1)):
            sys.exit(f"the first node does not say what to set: {nodes.log(1)[-2000:]}")
        start(nodes, 1, OLD)
        expect(nodes, "after the refusal", users)
        roll(NEW)
        expect(nodes, "while the upgrade is held", users)

        for user, spaces in GRANTS.items():
            is_allowed(ask, nodes, 1, "default", f"ACL SETUSER {user} keyspaces={spaces}")
        granted = {user: set(spaces.split(",")) for user, spaces in GRANTS.items()}
        expect(nodes, "with grants", users | granted)
        status = [NEW, "ctl", "status", "--endpoints", nodes.endpoints()]
        until("the status names who is left", lambda: b"keys: forgotten;" in subprocess.run(status, env=LOGIN, capture_output=True, check=False).stdout)
        roll(OLD)
        # The old release writes this user anew, and must keep its grant.
        is_allowed(ask, nodes, 1, "default", "ACL SETUSER tikv -keys")
        expect(nodes, "after a rollback", users)

        roll(NEW)
        finish = [NEW, "ctl", "finish-upgrade", "--endpoints", nodes.endpoints()]
        until("the switch", lambda: subprocess.call(finish, env=LOGIN) == 0)
        until("all have switched", lambda: all(has_version(nodes, number, 21) for number in nodes.numbers))
        start(nodes, 1, NEW)
        expect(nodes, "after the switch", granted | {"forgotten": {"redis"}, "default": EVERYTHING})


if __name__ == "__main__":
    main()
