"""Markdown tables, and their places in the manual."""

import pathlib
import re
import sys

MANUAL = pathlib.Path(__file__).resolve().parents[1] / "docs/performance.md"

# What has been printed since the last call of take_lines.
_lines: list[str] = []


def print_line(line: str) -> None:
    _lines.append(line)
    print(line, flush=True)


def print_heading(first: str, *figures: str) -> None:
    """Begins a table. All columns but the first are aligned to the right."""
    print_line("")
    print_row(first, *figures)
    print_row("---", *["--:"] * len(figures))


def print_row(*cells: object) -> None:
    texts = (f"{cell:.1f}" if isinstance(cell, float) else str(cell) for cell in cells)
    print_line("|" + "".join(f" {text} |" if text else " |" for text in texts))


def take_lines() -> str:
    text = "\n".join(_lines)
    _lines.clear()
    return text


def rate(per_second: float) -> str:
    """Rounds to three digits, since runs differ by more than the rest."""
    return f"{float(f'{per_second:.3g}'):,.0f}"


def ratio(factor: float) -> str:
    return f"{factor:,.{2 if factor < 2 else 1 if factor < 20 else 0}f}x"


def page_of(part: str) -> pathlib.Path:
    pages = {
        "trips": "internals/round-trips.md",
        "single": "internals/benchmarks.md",
        "documents": "internals/benchmarks.md",
        "keys": "internals/benchmarks.md",
        "simulated": "internals/benchmarks.md",
        "pipelines": "internals/benchmarks.md",
        "backlogs": "internals/benchmarks.md",
    }
    return MANUAL.parent / pages.get(part, MANUAL.name)


def find_section(part: str) -> re.Match[str]:
    """Group 1 is what stands between the manual's two comments that name this part."""
    found = re.search(rf"<!-- {part} -->\n(.*)<!-- end of {part} -->", page_of(part).read_text(), re.DOTALL)
    return found or sys.exit(f"{page_of(part)} has no place for the part {part}")


def write_section(part: str, text: str) -> None:
    found = find_section(part)
    page_of(part).write_text(f"{found.string[: found.start(1)]}{text}\n{found.string[found.end(1) :]}")
