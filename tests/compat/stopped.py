#!/usr/bin/env python3
"""A cluster of a release before the previous one is upgraded only once all its nodes are stopped (G4 in docs/internals/rules.md).

usage: stopped.py OLD NEW
"""

import hashlib
import os
import pathlib
import subprocess
import sys

from check import Client

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "scripts"))
from nodes import Nodes, free_base, until

OLD, NEW = map(os.path.abspath, sys.argv[1:3])
KEYS = [f"key:{number}" for number in range(200)]


def ask(nodes: Nodes, number: int, *words: str) -> object:
    """The reply, or None while the node does not serve."""
    try:
        return Client(nodes.port(number))(*words)
    except OSError:
        return None


def stop(nodes: Nodes, number: int) -> None:
    nodes.processes[number].terminate()
    nodes.processes[number].wait()


def files(nodes: Nodes, number: int) -> dict[pathlib.Path, bytes]:
    found = (path for path in (nodes.directory / str(number)).rglob("*") if path.is_file() and path.name != "LOCK")
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in found}


def is_refused(nodes: Nodes, reason: str, *variables: str) -> None:
    """Node 1 exits for this reason with the new release."""
    nodes.start("env", *variables, NEW, only=1)
    try:
        status = nodes.processes[1].wait(30)
    except subprocess.TimeoutExpired:
        sys.exit(f"the node has started: {nodes.log(1)[-2000:]}")
    assert status != 0 and reason in nodes.log(1), nodes.log(1)[-2000:]


def has_all_keys(nodes: Nodes) -> None:
    for number in nodes.numbers:
        until(f"node {number} serves", lambda number=number: ask(nodes, number, "GET", KEYS[0]))
        for key in KEYS:
            assert until(f"node {number} has {key}", lambda number=number, key=key: ask(nodes, number, "GET", key)) == key.encode()


with Nodes(free_base(3), shards=None) as nodes:
    nodes.start(OLD)
    for key in KEYS:
        until("the old cluster takes a write", lambda key=key: ask(nodes, 1, "SET", key, key))
    has_all_keys(nodes)

    told = subprocess.run([NEW, "ctl", "--endpoints", nodes.endpoints(), "transfer", "999", "1"], capture_output=True, text=True, check=False)
    assert "that release's own executable" in told.stderr, told
    joiner = [NEW, "serve", "--data", str(nodes.directory / "joiner"), "--join", f"127.0.0.1:{nodes.port(1)}"]
    for flag, offset in (("--listen", 0), ("--peer", 100), ("--http", 200)):
        joiner += [flag, f"127.0.0.1:{nodes.port(0) + offset}"]
    told = subprocess.run(joiner, capture_output=True, text=True, check=False, timeout=60)
    assert "that release's own executable" in told.stderr, told

    stop(nodes, 1)
    before = files(nodes, 1)
    is_refused(nodes, "stop all nodes")
    assert files(nodes, 1) == before, "a node that was refused has written"

    stop(nodes, 2)
    stop(nodes, 3)
    is_refused(nodes, "hold", "QUORATE_HOLD_UPGRADES=on")
    nodes.start(OLD)
    has_all_keys(nodes)

    nodes.kill()
    nodes.start(NEW)
    has_all_keys(nodes)
    until("the newest commands run", lambda: ask(nodes, 2, "JSON.SET", "document", "$", "[1]"))
    assert ask(nodes, 3, "MSET", "a", "1", "b", "2") == b"OK"
    print(f"{len(KEYS)} keys kept; refused beside older peers and with a hold")
