"""Computes, judges and prints the figures of bench/slow-node."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from scripts.disks.clients import percentile
from scripts.slow_node.clients import Event
from scripts.slow_node.rows import Row, Target

LONG_GAP_S = 1


@dataclass(frozen=True)
class Periods:
    """Times in seconds since the Unix epoch. A record belongs to the period in which it was due."""

    healthy_from: float
    healthy_until: float
    gaps_from: float
    after_from: float
    after_until: float


@dataclass(frozen=True)
class Latency:
    p50_ms: float
    p99_ms: float


@dataclass(frozen=True)
class ClientFigures:
    healthy: Latency | None
    # A gap is a partition's time without an acknowledgement, or without a record for the group.
    longest_gap_s: float
    # Of the partition with the most.
    long_gap_count: int
    longest_latency_s: float
    after: Latency | None


@dataclass
class Outcome:
    row: str
    broker: str
    target: str | None
    clients: dict[str, ClientFigures] = field(default_factory=dict)
    # From the fault until no ISR holds the node any longer. None if one still does at the end.
    out_of_isrs_s: float | None = None
    # Whether a leader, an ISR or the active controller has changed.
    has_moved: bool = False
    copy_s: float | None = None
    # What the disk needs for the copy beside the producers' records.
    copy_s_min: float | None = None
    load_average: float | None = None
    # None if the run was not judged.
    misses: list[str] | None = None
    losses: list[str] = field(default_factory=list)
    error: str | None = None


def latency(events: Sequence[Event], began: float, ended: float) -> Latency | None:
    times_us = Counter(round((it.done - it.due) * 1e6) for it in events if began <= it.due < ended)
    counts = sorted(times_us.items())
    return Latency(percentile(counts, 50) / 1e3, percentile(counts, 99) / 1e3) if counts else None


def client_figures(events: Sequence[Event], periods: Periods) -> ClientFigures:
    first_deliveries = list({it[:3]: it for it in reversed(events)}.values())
    times = defaultdict(list)
    for event in first_deliveries:
        times[event.topic, event.partition].append(event.done)
    gaps = []
    for each in times.values():
        # A partition that stays silent has a gap until the end.
        ends = sorted([*each, max(*each, periods.after_until)])
        gaps.append([new - old for old, new in itertools.pairwise(ends) if new > periods.gaps_from])
    return ClientFigures(
        healthy=latency(first_deliveries, periods.healthy_from, periods.healthy_until),
        longest_gap_s=max(itertools.chain(*gaps)),
        long_gap_count=max(sum(it > LONG_GAP_S for it in each) for each in gaps),
        longest_latency_s=max(
            (it.done - it.due for it in first_deliveries if it.done > periods.gaps_from), default=0
        ),
        after=latency(first_deliveries, periods.after_from, periods.after_until),
    )


def client_misses(it: ClientFigures, target: Target) -> Iterator[str]:
    if target.gap_count_max is not None and it.long_gap_count > target.gap_count_max:
        yield f"{it.long_gap_count} gaps"
    if target.gap_s_max and it.longest_gap_s > target.gap_s_max:
        yield f"a gap of {it.longest_gap_s:.2f} s"
    for name, factor_max in (("p50", target.p50_factor_max), ("p99", target.p99_factor_max)):
        if not factor_max:
            continue
        if not it.healthy or not it.after:
            yield f"no {name}"
            continue
        factor = getattr(it.after, f"{name}_ms") / getattr(it.healthy, f"{name}_ms")
        if factor > factor_max:
            yield f"{factor:.1f} times the healthy {name}"


def misses(outcome: Outcome, target: Target) -> Iterator[str]:
    for name, figures in outcome.clients.items():
        yield from (f"{name} has {it}" for it in client_misses(figures, target))
    out_s = outcome.out_of_isrs_s
    if target.out_of_isrs_s_max and (out_s is None or out_s > target.out_of_isrs_s_max):
        yield "the node stays in an ISR too long"
    if target.copy_factor_max and outcome.copy_s_min:
        if not outcome.copy_s or outcome.copy_s > target.copy_factor_max * outcome.copy_s_min:
            yield "the copy takes too long"
    if outcome.has_moved and not target.may_move:
        yield "a leader, an ISR or the active controller has changed"


def seconds(time_s: float | None) -> str:
    return "never" if time_s is None else f"after {time_s:.2f} s"


def table(outcome: Outcome, row: Row) -> Iterator[str]:
    def pair(it: Latency | None) -> str:
        return f"{it.p50_ms:.1f}; {it.p99_ms:.1f}" if it else "-"

    yield f"{outcome.row} ({outcome.broker}): {row.text}"
    if outcome.error:
        yield f"  FAILED: {outcome.error}"
        return
    line = "  {:<14}{:>21}{:>15}{:>12}{:>17}{:>20}".format
    yield line(
        "client", "healthy p50; p99 ms", "longest gap s", f"gaps > {LONG_GAP_S} s",
        "longest wait s", "after p50; p99 ms",
    )
    for name, it in outcome.clients.items():
        gap, wait = f"{it.longest_gap_s:.2f}", f"{it.longest_latency_s:.2f}"
        yield line(name, pair(it.healthy), gap, it.long_gap_count, wait, pair(it.after))
    state = f"out of all ISRs: {seconds(outcome.out_of_isrs_s)}"
    if outcome.copy_s_min:
        state = f"copied: {seconds(outcome.copy_s)}; the disk needs {outcome.copy_s_min:.1f} s"
    yield f"  {state}; load average: {outcome.load_average:.1f}"
    if outcome.misses is not None:
        verdict = f"MISSED: {'; '.join(outcome.misses)}" if outcome.misses else "met"
        yield f"  target: {outcome.target}: {verdict}"
    else:
        yield f"  target: {outcome.target}: not judged" if outcome.target else "  target: none"
    yield from (f"  LOSS: {it}" for it in outcome.losses)
    if not outcome.losses:
        yield "  every acknowledged record is stored once and in order, and the group got it"
