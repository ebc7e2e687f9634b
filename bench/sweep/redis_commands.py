"""Every Redis command on keys, beside Valkey."""

import argparse
import contextlib
import sys

from servers import start_valkey

from sweep.clusters import VALKEY_WINDOW_S, builds, start_metered
from sweep.comparison import Side, compare
from sweep.meter import Meter
from sweep.redis_cases import TABLE, Case, Runner, list_commands, read_table

# Shorter than in the other sweeps, since there are ten times as many cases.
ROUND_S = 0.03


def check_coverage(port: int) -> None:
    cases, excused = read_table()
    covered = excused.union(*(case.commands() for case in cases))
    if missing := sorted(name for name, has_keys in list_commands(port).items() if has_keys and name not in covered):
        sys.exit(f"{TABLE.name} has neither a case nor a reason to have none for: {', '.join(missing)}")


def start(stack: contextlib.ExitStack, given: argparse.Namespace) -> list[Side[Case]]:
    meters: list[Meter] = [start_metered(stack, given, name, binary) for name, binary in builds(given)]
    check_coverage(meters[0].server.port(0))
    meters.insert(1, Meter(start_valkey(stack, given.valkey), VALKEY_WINDOW_S))
    return [Side(meter.server.name, meter, Runner(meter.server.port(0)).prepare, ROUND_S) for meter in meters]


def measure(stack: contextlib.ExitStack, given: argparse.Namespace) -> None:
    compare(stack, given, read_table()[0], start)
