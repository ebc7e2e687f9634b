"""The clusters of a sweep: new ones with three copies and default settings, of which the client knows one node."""

import argparse
import contextlib
import dataclasses

from nodes import Nodes
from placement import wait_for_stable_leaders
from servers import as_server, start_nodes

from sweep.meter import QuorateMeter

VALKEY_WINDOW_S = 0.025


def builds(given: argparse.Namespace) -> list[tuple[str, str]]:
    """Their names and binaries."""
    return [("Quorate", given.binary), *([("before", given.before)] if given.before else [])]


def attach_meter(given: argparse.Namespace, name: str, binary: str, nodes: Nodes) -> QuorateMeter:
    wait_for_stable_leaders(binary, nodes)
    return QuorateMeter(dataclasses.replace(as_server(nodes, name), ports=[nodes.port(given.node)]), nodes, binary)


def start_metered(stack: contextlib.ExitStack, given: argparse.Namespace, name: str, binary: str) -> QuorateMeter:
    return attach_meter(given, name, binary, start_nodes(stack, binary, 3))
