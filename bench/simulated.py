"""The throughput of clusters that are too large for one machine, from `quorate sim throughput`."""

import argparse
import contextlib
import json
import subprocess

import report

LOADS = {
    "keys": "SET",
    "pipelines": "pipelines of 16 SETs",
    "transactions": "MULTI on two random keys",
    "databases": "SET in nine databases",
    "tikv": "TiKV's transactions",
    "hot": "MULTI on two hot keys",
    "skewed": "MULTI on two skewed keys",
}


def measure(_stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    report.print_heading("load, per simulated second", "3 nodes", "9 nodes", "27 nodes", "9 to 3")
    for load, name in LOADS.items():
        if given.rows.search(name):
            lines = subprocess.check_output([given.binary, "sim", "throughput", "--json", "--load", load]).splitlines()
            rates = {row["nodes"]: row["ops_per_s"] for row in map(json.loads, lines)}
            report.print_row(name, *(report.rate(rates[nodes]) for nodes in (3, 9, 27)), report.ratio(rates[9] / rates[3]))
