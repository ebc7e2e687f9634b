"""etcd's own integration tests, against processes.

They are written for servers within the test. So they are compiled in a copy of their module, in which go/integration/nodes.go
replaces the methods that start, stop and cut off a member. As a program, this file runs one test in a network namespace of its own,
and owns its nodes: integration.py BINARY etcd|quorate COMMAND...
"""

import collections
import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from etcd.clusters import Cluster, Etcd
from s3.seaweed import isolate

HERE = pathlib.Path(__file__).resolve().parent
MODULE = "go.etcd.io/etcd/tests/v3"
ADAPTER, TAG = HERE / "go/integration/nodes.go", "-tags=inside_etcd_tests"
KNOWN_FAILURES = HERE / "integration-failures.toml"
# By package, the files of tests that run, without `_test.go`.
FILES = {
    "integration": "revision txn_range_consistency v3_auth v3_election v3_grpc v3_kv v3_lease v3_stm v3election_grpc v3lock_grpc",
    "integration/clientv3": "kv txn namespace mirror mirror_auth ordering_kv ordering_util user maintenance",
    "integration/clientv3/watch": "*",
    "integration/clientv3/lease": "*",
    "integration/clientv3/naming": "*",
    "integration/clientv3/concurrency": "*",
    "integration/clientv3/experimental/recipes": "*",
}
# These share a file with the tests of KV, and are about how etcd's server is configured.
OTHER_SUBJECTS = "TestTLS|TestV3AdditionalGRPCOptions"
SECONDS_MAX = 120


def build_integration(built: pathlib.Path) -> None:
    """Makes a program of each package in `built`."""

    def go(*words: str) -> str:
        return subprocess.check_output(["go", *words], cwd=HERE / "go", text=True)

    # Go allows no overlay in its cache of modules.
    source, copy = pathlib.Path(json.loads(go("mod", "download", "-json", MODULE))["Dir"]), built / "module"
    shutil.rmtree(copy, ignore_errors=True)
    for directory, _, names in source.walk():
        (copy / directory.relative_to(source)).mkdir(parents=True)
        for name in names:
            shutil.copyfile(directory / name, copy / directory.relative_to(source) / name)
    # It would need a further module.
    (copy / "integration/cache_test.go").unlink()
    framework = copy / "framework/integration"
    text = (framework / "cluster.go").read_text()
    for receiver, name in re.findall(r"(?m)^func \(\w+ \*(Member|Cluster)\) (\w+)\(", ADAPTER.read_text()):
        text = re.sub(rf"(?m)^(func \(\w+ \*{receiver}\) ){name}\(", rf"\1replaced{name}(", text)
    (framework / "cluster.go").write_text(text)
    shutil.copy(ADAPTER, framework)
    for name in ("go.mod", "go.sum"):
        shutil.copy(HERE / "go" / name, built)
    flags = [f"-modfile={built / 'go.mod'}", TAG, "-buildvcs=false"]
    go("mod", "edit", f"-replace={MODULE}={copy}", str(built / "go.mod"))
    go("vet", *flags, f"{MODULE}/framework/integration")
    go("test", "-c", "-vet=off", "-ldflags=-s", *flags, "-o", f"{built}/", *(f"{MODULE}/{package}" for package in FILES))


def check_integration(built: pathlib.Path, binary: str, on_etcd: bool, only: str, jobs: int) -> bool:
    """Whether the tests that fail are just the known ones, each in its known way."""
    groups = tomllib.loads(KNOWN_FAILURES.read_text())["group"]
    known = {name: group for group in groups for name in group["tests"] if not on_etcd or group.get("also_on_etcd")}
    commands = {}
    for package, files in FILES.items():
        short = package.rpartition("/")[2]
        program, directory = built / f"{short}.test", built / "module" / package
        text = "".join(file.read_text() for name in files.split() for file in directory.glob(f"{name}_test.go"))
        for test in re.findall(r"(?m)^func (Test\w+(?=\(\w+ \*testing\.T\))|Example\w+)", text):
            if not re.match(OTHER_SUBJECTS, test):
                commands[f"{short}.{test}"] = directory, [str(program), f"-test.run=^{test}$", "-test.v", f"-test.timeout={SECONDS_MAX}s"]
    if unknown := known.keys() - commands.keys():
        sys.exit(f"{KNOWN_FAILURES.name} names tests that do not exist: {sorted(unknown)}")
    (built / "logs").mkdir(exist_ok=True)

    def judge(name: str) -> str:
        directory, command = commands[name]
        words, log, began = [sys.executable, __file__, binary, "etcd" if on_etcd else "quorate", *command], built / f"logs/{name}", time.monotonic()
        with log.open("w") as output:
            # With this, each makes a namespace of its own.
            status = subprocess.call(words, cwd=directory, stdout=output, stderr=output, env=os.environ | {"ISOLATED_NETWORK": ""})
        printed, group = log.read_text(errors="replace"), known.get(name)
        if status and group and re.search(group["tests"][name], printed):
            return f"failed as listed: {group['reason']}"
        if not status and (not group or group.get("may_pass")) and (ending := re.search(r"(?m)^--- (PASS|SKIP)", printed)):
            return "passed" if ending[1] == "PASS" else "skipped themselves"
        verdict = "FAILED in another way than listed" if status and group else "PASSED although listed" if group else "FAILED"
        print(f"{name} {verdict}, after {time.monotonic() - began:.0f} s; see {log}", flush=True)
        return verdict

    with ThreadPoolExecutor(jobs) as threads:
        verdicts = collections.Counter(threads.map(judge, [name for name in commands if re.search(only, name)]))
    for verdict, count in verdicts.most_common():
        print(f"{count:4} {verdict}")
    return bool(verdicts) and not any(verdict[0].isupper() for verdict in verdicts)


class Control(contextlib.ExitStack):
    """What the adapter can order. A cluster is named by its index, and a node by its number."""

    def __init__(self, binary: str, kind: type[Cluster]) -> None:
        super().__init__()
        self.binary, self.kind = binary, kind
        self.clusters: list[Cluster] = []

    def create(self, count: int, progress_ms: int, settings: dict[str, int]) -> list[dict[str, Any]]:
        nodes = self.kind(self.binary, count, progress_ms, cuttable=True)
        nodes.configure(**settings)
        self.clusters.append(self.enter_context(nodes))
        index = len(self.clusters) - 1
        return [{"cluster": index, "number": one, "address": nodes.address(one)} for one in nodes.numbers]

    def start(self, cluster: int, number: int) -> None:
        nodes = self.clusters[cluster]
        nodes.launch(number)
        nodes.wait_listening(number)

    def limit(self, cluster: int, _: int, quota: int) -> None:
        self.clusters[cluster].set_quota(quota)

    def stop(self, cluster: int, number: int) -> None:
        process = self.clusters[cluster].processes[number]
        if process.poll() is not None:
            sys.exit(f"node {number} has ended by itself")
        process.kill()
        process.wait()

    def cut(self, cluster: int, one: int, other: int) -> None:
        self.clusters[cluster].set_link(one, other, is_cut=True)

    def mend(self, cluster: int, one: int, other: int) -> None:
        self.clusters[cluster].set_link(one, other, is_cut=False)


def run_test(binary: str, kind: str, *command: str) -> None:
    ours, theirs = socket.socketpair()
    # Control ends first, so that the test cannot wait for it.
    with tempfile.TemporaryDirectory() as scratch, subprocess.Popen(command, stdin=theirs.fileno(), env={"TMPDIR": scratch}) as test:
        theirs.close()
        with ours, ours.makefile() as orders, Control(binary, Etcd if kind == "etcd" else Cluster) as control:
            for method, *arguments in map(json.loads, orders):
                ours.sendall(json.dumps(getattr(control, method)(*arguments)).encode() + b"\n")
            if test.wait():
                sys.exit("the test has failed")


if __name__ == "__main__":
    isolate()
    run_test(*sys.argv[1:])
