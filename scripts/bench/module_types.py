"""The rows of `data-types --kvrocks`: JSON documents and a Bloom filter."""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator

from bench.harness import send_commands, wait_until_idle
from nodes import Nodes, free_base, until
from reference import Wire, ask

DOCUMENTS, ITEMS_PER_COMMAND = 200, 200_000
FILTER = "{bench}filter"


@contextlib.contextmanager
def kvrocks(program: str, port: int, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    with tempfile.TemporaryDirectory() as directory:
        settings = ["--bind", "127.0.0.1", "--port", str(port), "--dir", directory, "--rocksdb.write_options.sync", "yes"]
        with subprocess.Popen([program, *settings, *flags], stdout=subprocess.DEVNULL) as process:
            try:
                wanted = b"master_link_status:up" if flags else b"role:master"
                until("Kvrocks is ready", lambda: wanted in ask(port, "INFO", "replication"))
                yield process
            finally:
                process.kill()


def document(kilobytes: int) -> str:
    """Ten records for each kilobyte."""
    records = [
        {"id": n, "name": f"{n * 7919**3 % 10**12:012}", "price": n + 0.25, "active": n % 2 == 0, "tags": ["new", "sale"], "city": "Lisbon"}
        for n in range(10 * kilobytes)
    ]
    return json.dumps({"records": records}, separators=(",", ":"))


def compare_module_types(nodes: Nodes, leader_port: Callable[[Nodes], int], given: argparse.Namespace) -> None:
    master = free_base(3)
    with contextlib.ExitStack() as stack:
        servers = [*nodes.processes.values(), stack.enter_context(kvrocks(given.kvrocks, master))]
        servers += [stack.enter_context(kvrocks(given.kvrocks, master + n, "--slaveof", f"127.0.0.1 {master}")) for n in (1, 2)]

        def fill(commands: Iterable[tuple[object, ...]]) -> None:
            with Wire(leader_port(nodes), 120) as ours, Wire(master, 120) as theirs:
                for command in commands:
                    for wire in (ours, theirs):
                        if (reply := wire.ask(*command)).startswith(b"-"):
                            sys.exit(f"{command[0]}: {reply!r}")

        def measure(port: int, operation: str) -> float:
            wait_until_idle(servers)
            return float(send_commands(given.kvload, [port], [operation], keys=DOCUMENTS, seconds=given.seconds)["ops_per_s"])

        def row(name: str, operation: str) -> None:
            ours, theirs = measure(leader_port(nodes), operation), measure(master, operation)
            print(f"{name:30} {ours:9,.0f} {theirs:9,.0f} {ours / theirs:15.2f}", flush=True)

        print(f"{'operations/s':30} {'Quorate':>9} {'Kvrocks':>9} {'Quorate/Kvrocks':>15}")
        for size in (1, 100):
            key, text, field = f"{{bench}}{size}:", document(size), f"$.records[{5 * size}].name"
            fill(("JSON.SET", f"{key}{n:012}", "$", text) for n in range(DOCUMENTS))
            row(f"set a document of {size} KB", f"JSON.SET {key}%r $ {text}")
            row(f"get a document of {size} KB", f"JSON.GET {key}%r")
            row(f"change one field of {size} KB", f'JSON.SET {key}%r {field} "%n"')
            row(f"get one field of {size} KB", f"JSON.GET {key}%r {field}")
        # The spare capacity is for the measured additions.
        fill([("BF.RESERVE", FILTER, 0.01, given.elements * 11 // 10)])
        items = range(given.elements)
        fill(("BF.MADD", FILTER, *items[at : at + ITEMS_PER_COMMAND]) for at in items[::ITEMS_PER_COMMAND])
        row(f"BF.ADD at {given.elements:,} items", f"BF.ADD {FILTER} %n")
