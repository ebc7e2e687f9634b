#!/usr/bin/env python3
"""What an earlier release stored must open, whole, in this one.

usage: check.py QUORATE [COMMIT ...]

For each folder in releases/ (named by the commit that wrote it) and each data directory in it: unpack it, start it with
`quorate dev`, and ask for everything that its list says. Prints a line for each; exits with 1 if anything is missing or different.
"""

import hashlib
import json
import lzma
import os
import pathlib
import random
import socket
import subprocess
import sys
import tarfile
import tempfile
import time

RELEASES = pathlib.Path(__file__).resolve().parent / "releases"
WRITTEN = 1797552000  # 2026-12-18, when the ONCE sessions in this data were opened


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 5)
        self.socket.settimeout(20)
        self.file = self.socket.makefile("rb")

    def send(self, *args):
        args = [a if isinstance(a, bytes) else str(a).encode() for a in args]
        self.socket.sendall(b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(a), a) for a in args))

    def reply(self):
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if not line or kind == b"-":
            raise OSError(rest.decode() or "closed")
        if kind == b"$":
            return None if int(rest) < 0 else self.file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.reply() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest

    def __call__(self, *args):
        self.send(*args)
        return self.reply()


def faults(binary, port, expected):
    client = Client(port)
    for key, want in expected["keys"].items():
        key = bytes.fromhex(key)
        value = client("GET", key)
        if value is None or hashlib.sha256(value).hexdigest() != want["sha256"]:
            yield f"{key[:40]!r} is {'absent' if value is None else 'another value'}"
        if "pexpiretime" in want and client("PEXPIRETIME", key) != want["pexpiretime"]:
            yield f"{key[:40]!r} expires at another time"
    for key in expected["absent"]:
        if client("EXISTS", key):
            yield f"{key} is back"
    session, answers = expected["session"], expected["session answers"]
    before = client("GET", "once")
    try:
        if client("ONCE", session, len(answers), "APPEND", "once", f"[{len(answers)}]") != answers[-1]:
            yield "a repeated write got another answer"
    except OSError as error:  # A session is forgotten after a day.
        if not str(error).startswith("UNKNOWN") or time.time() < WRITTEN + 86400:
            yield f"a repeated write: {error}"
    if client("GET", "once") != before:
        yield "a repeated write ran again"
    ctl = [binary, "ctl", "--endpoints", f"127.0.0.1:{port}"]
    if (
        int(subprocess.run([*ctl, "tso"], capture_output=True, text=True, check=False).stdout.split()[0])
        <= expected["timestamp above"]
    ):
        yield "timestamps went back"
    num = expected["config"]["config"]
    config = subprocess.run([*ctl, "--json", "config", str(num)], capture_output=True, text=True, check=False).stdout
    if json.loads(config or "{}") != expected["config"]:
        yield f"config {num} is another one"


def check(binary, commit, name):
    expected = json.loads(lzma.decompress((RELEASES / commit / f"{name}.json.xz").read_bytes()))
    with tempfile.TemporaryDirectory() as scratch:
        with tarfile.open(RELEASES / commit / f"{name}.tar.xz") as packed:
            packed.extractall(f"{scratch}/data")
        port = random.randrange(20000, 30000)
        with open(f"{scratch}/out", "w") as log:
            node = subprocess.Popen(
                [binary, "dev", "--data", f"{scratch}/data", "--base-port", str(port)], stdout=log, stderr=log
            )
        try:
            end = time.time() + 60
            while "\nready after" not in pathlib.Path(log.name).read_text():
                if node.poll() is not None or time.time() > end:
                    return [pathlib.Path(log.name).read_text().strip() or "not ready after 60 s"]
                time.sleep(0.2)
            return list(faults(binary, port, expected))
        finally:
            node.terminate()
            node.wait(30)


def main():
    failed = False
    for commit in sys.argv[2:] or sorted(entry.name for entry in RELEASES.iterdir() if (entry / "clean-stop.tar.xz").exists()):
        for archive in sorted((RELEASES / commit).glob("*.tar.xz")):
            name = archive.name.removesuffix(".tar.xz")
            found = check(os.path.abspath(sys.argv[1]), commit, name)
            failed |= bool(found)
            print(f"{commit} {name}: {'; '.join(found[:5]) + f' ({len(found)} in all)' if found else 'all there'}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
