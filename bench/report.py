"""How the benchmarks report: Markdown tables for the manual, and raw results for bench/results/."""

import argparse
import json
import pathlib
import re
from collections.abc import Iterable, Mapping

RESULTS = pathlib.Path(__file__).resolve().parent / "results"


def row_filter(text: str) -> re.Pattern[str]:
    """Parses the value of `--rows`."""
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"not a regular expression: {error}") from None


def print_heading(first: str, *figures: str) -> None:
    """Begins a table. All columns but the first are aligned to the right."""
    print_row(first, *figures)
    print_row("---", *["--:"] * len(figures))


def print_row(*cells: object) -> None:
    texts = (f"{cell:.1f}" if isinstance(cell, float) else str(cell) for cell in cells)
    print("|" + "".join(f" {text} |" if text else " |" for text in texts), flush=True)


def rate(per_second: float) -> str:
    """Rounds to three digits, since runs differ by more than the rest."""
    return f"{float(f'{per_second:.3g}'):,.0f}"


def save(name: str, rows: Iterable[Mapping[str, object]]) -> None:
    """Replaces bench/results/NAME.jsonl."""
    (RESULTS / f"{name}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
