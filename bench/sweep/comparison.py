"""Runs each case on each server at each size, and prints the costs, their ratios and their growth."""

import argparse
import contextlib
import itertools
import math
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from typing import Generic, NamedTuple, Protocol, TypeVar

import report

from sweep.meter import Cost, Meter

# A round also ends when the client has used so many times the processor time that the server should have.
CLIENT_FACTOR = 2
PIPELINE_MAX = 256
# Less than this cannot be told from the variation of the idle cost.
RESOLUTION_S = 0.0002
# A round that costs more is long enough to even out noise.
LONG_ROUND_CPU_S = 1
SUSPICIOUS_RATIO = 5
GROWTH_AIM = 12
WORST_SHOWN = 20


class Failure(Exception):
    """An error reply, or one that shows that the case has done nothing."""


class Trial(NamedTuple):
    """A case whose data is in place."""

    send: Callable[[range], object]
    """Sends the repetitions with these numbers, and waits for their replies."""
    repetitions_max: int = sys.maxsize
    finish: Callable[[], object] = lambda: None
    """Part of the cost, once for all repetitions."""


class Named(Protocol):
    @property
    def name(self) -> str: ...


CaseT = TypeVar("CaseT", bound=Named)


class Side(NamedTuple, Generic[CaseT]):
    name: str
    meter: Meter
    prepare: Callable[[CaseT, int], Trial | None]
    """Takes a size. Returns None if the server lacks the command."""
    round_s: float = 0.2
    """The processor time after which a round ends."""


def key_count(size: int) -> int:
    """A case that uses up its data gets this many copies of it, so that a round has enough repetitions."""
    return min(max(10_000 // size, 1), 500)


def run_round(meter: Meter, trial: Trial, round_s: float) -> tuple[Cost, int]:
    """Returns the cost of the round, and its number of repetitions."""
    done = 0

    def work() -> None:
        nonlocal done
        client_began, began, count = time.process_time(), meter.clock(), 1
        while True:
            before = meter.clock()
            trial.send(range(done, done + count))
            done, now = done + count, meter.clock()
            if done == trial.repetitions_max or now - began > round_s or time.process_time() - client_began > CLIENT_FACTOR * round_s:
                break
            # Pipelines become long as soon as that is safe, since each costs a round trip and a sync.
            count = min(math.ceil(count * round_s / max(now - before, RESOLUTION_S)), PIPELINE_MAX, trial.repetitions_max - done)
        trial.finish()

    return meter.measure(work), done


class Figure(Generic[CaseT]):
    """The rounds of one case at one size on one server."""

    def __init__(self, side: Side[CaseT], case: CaseT, size: int) -> None:
        self.side, self.case, self.size = side, case, size
        self.rounds: list[tuple[Cost, int]] = []
        self.failure = ""
        self.add_round()

    def add_round(self) -> None:
        try:
            if trial := self.side.prepare(self.case, self.size):
                self.rounds.append(run_round(self.side.meter, trial, self.side.round_s))
        except Failure as failure:
            self.rounds, self.failure = [], f"`{self.case.name}` at {self.size:,} on {self.side.name}: {str(failure)[:200]}"

    def wants_round(self, is_suspicious: bool) -> bool:
        costs = [cost for cost, _ in self.rounds]
        is_short = any(cost.seconds < LONG_ROUND_CPU_S for cost in costs)
        return bool(costs) and (all(cost.is_disturbed for cost in costs) or (is_suspicious and is_short))

    def seconds(self) -> float | None:
        """For one repetition."""
        rounds = [(cost, count) for cost, count in self.rounds if not cost.is_disturbed] or self.rounds
        return statistics.median(max(cost.seconds, RESOLUTION_S) / count for cost, count in rounds) if rounds else None

    def ratio_to(self, other: "Figure[CaseT]") -> float | None:
        own, theirs = self.seconds(), other.seconds()
        return own / theirs if own and theirs else None

    def __str__(self) -> str:
        seconds = self.seconds()
        if seconds is None:
            return "failed" if self.failure else ""
        return report.rate(seconds * 1e6) if seconds > 1e-5 else f"{seconds * 1e6:.1f}"


def measure_row(given: argparse.Namespace, sides: Sequence[Side[CaseT]], case: CaseT, size: int) -> list[Figure[CaseT]]:
    figures = [Figure(side, case, size) for side in sides]
    is_suspicious = bool(given.rows.pattern) or (figures[0].ratio_to(figures[1]) or 0) > SUSPICIOUS_RATIO
    for _, figure in itertools.product(range(1, given.rounds), figures):
        if figure.wants_round(is_suspicious):
            figure.add_round()
    return figures


def print_table(title: str, sides: Sequence[Side[CaseT]]) -> None:
    report.print_heading(title, "µs of CPU", *(column for side in sides[1:] for column in (f"µs, {side.name}", f"ratio to {side.name}")))


def print_row(row: list[Figure[CaseT]]) -> None:
    own, *others = row
    cells = ((other, report.ratio(ratio) if (ratio := own.ratio_to(other)) else "") for other in others)
    report.print_row(f"`{own.case.name}`", own, *itertools.chain(*cells))


def print_summary(size: int, sides: Sequence[Side[CaseT]], rows: list[list[Figure[CaseT]]]) -> None:
    for place, side in enumerate(sides[1:], 1):
        ranked = sorted(((ratio, row) for row in rows if (ratio := row[0].ratio_to(row[place]))), key=lambda pair: -pair[0])
        if not ranked:
            continue
        ratios = [ratio for ratio, _ in ranked]
        report.print_line(
            f"\nRatio to {side.name} at {size:,} elements, over {len(ratios)} cases: geometric mean {report.ratio(statistics.geometric_mean(ratios))},"
            f" worst {report.ratio(ratios[0])}; {sum(ratio > 10 for ratio in ratios)} are over 10x."
        )
        if len(ranked) > WORST_SHOWN:
            print_table(f"the worst at {size:,} elements", sides)
            for _, row in ranked[:WORST_SHOWN]:
                print_row(row)


def print_growth(columns: list[list[Figure[CaseT]]]) -> None:
    """Takes the first server's figures for each size, in ascending order."""
    growths = []
    for smaller, larger in itertools.pairwise(columns):
        for small, large in zip(smaller, larger, strict=True):
            if ratio := large.ratio_to(small):
                growths.append((ratio ** (1 / math.log10(large.size / small.size)), small, large))
    if not growths:
        return
    growths.sort(key=lambda growth: -growth[0])
    report.print_heading("the worst growth", "elements", "µs of CPU", "for ten times the elements")
    for growth, small, large in growths[:WORST_SHOWN]:
        report.print_row(f"`{small.case.name}`", f"{small.size:,} to {large.size:,}", f"{small} to {large}", report.ratio(growth))
    report.print_line(f"\n{sum(growth > GROWTH_AIM for growth, _, _ in growths)} of {len(growths)} are over {GROWTH_AIM}x.")


def compare(
    stack: contextlib.ExitStack, given: argparse.Namespace, cases: Sequence[CaseT], start: Callable[[contextlib.ExitStack, argparse.Namespace], list[Side[CaseT]]]
) -> None:
    """`start` returns the build that is measured, and then what it is compared with. Exits after the tables if a case has failed."""
    cases = [case for case in cases if given.rows.search(case.name)]
    if not cases:
        return
    sides, columns, failures = start(stack, given), [], []
    for size in given.sizes:
        print_table(f"{size:,} elements", sides)
        rows = []
        for case in cases:
            rows.append(measure_row(given, sides, case, size))
            print_row(rows[-1])
        print_summary(size, sides, rows)
        for remark in filter(None, dict.fromkeys(side.meter.remark() for side in sides)):
            report.print_line(f"\n{remark}")
        columns.append([row[0] for row in rows])
        failures += [figure.failure for row in rows for figure in row if figure.failure]
    print_growth(columns)
    if failures:
        sys.exit("\n".join(["\nThese have failed, and are in no mean:", *failures]))
