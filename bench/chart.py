"""Draws the manual's chart from its tables."""

import importlib
import re

import report

PARTS = ("everyday", "large")
PEERS = {"Valkey": ("o", "#d55e00"), "Kvrocks": ("s", "#0072b2")}


def draw() -> None:
    # Imported here, because nothing but --write needs it.
    pyplot = importlib.import_module("matplotlib.pyplot")
    tables = "".join(report.find_section(part)[1] for part in PARTS)
    rows = re.findall(r"^\| (.+?) \|.*\| ([\d.]+)x \| ([\d.]+)x \|$", tables, re.MULTILINE)
    names, *columns = zip(*sorted(rows, key=lambda row: float(row[1])), strict=True)
    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "quorate", "font.size": 9})
    figure, axes = pyplot.subplots(figsize=(8, 7), layout="constrained")
    for (peer, (marker, color)), ratios in zip(PEERS.items(), columns, strict=True):
        axes.plot(list(map(float, ratios)), names, marker, color=color, label=f"ratio to {peer}")
    axes.set(xscale="log", title="Quorate's throughput, with three copies each", xlabel="Quorate is faster to the right of the line")
    axes.xaxis.set_major_formatter("{x:g}x")
    axes.axvline(1, color="black", linewidth=1)
    axes.grid(alpha=0.3)
    axes.legend()
    figure.savefig(report.MANUAL.with_suffix(".svg"), metadata={"Date": None})
