"""Turns the JSON of bench/disks into the tables of bench/publish-results."""

import json
import statistics
from collections.abc import Sequence
from pathlib import Path

from results_tables import Json, markdown, number, paragraph, ratio, spread

Runs = list[Json]
# The file system, the disk and the row of bench/disks.
Load = tuple[str, str, str]

PARTS = ("emulated", "other-disks-ext4", "other-disks-cached", "cluster")
BROKERS = {"ringlog": "Ringlog", "kafka": "Kafka, no flush", "kafka-flush": "Kafka, flush"}
LOADS: dict[str, Load] = {
    "128 KiB batches": ("xfs", "gp3", "bulk"),
    "16 KiB batches": ("xfs", "gp3", "16k"),
    "Keyed": ("xfs", "gp3", "keyed"),
    "Keyed, eight producers": ("xfs", "gp3", "keyed-8"),
    "Keyed, 1,000 partitions": ("xfs", "gp3", "keyed-wide"),
    "Keyed, three nodes": ("xfs", "gp3", "replicated"),
    "Keyed, ext4": ("ext4", "gp3", "keyed"),
    "Keyed, flushes of 2 ms": ("xfs", "cached", "keyed"),
}
HEADLINE_LOADS = [it for it in LOADS if it not in ("Keyed, eight producers", "Keyed, ext4")]
FIXED_LOADS: dict[str, Load] = {
    "A quarter": ("xfs", "gp3", "quarter"),
    "Half": ("xfs", "gp3", "half"),
}
RATE_METHOD = (
    "Each node has an emulated cloud volume with XFS: 125 MB/s, 3,000 operations a second and "
    "1 ms. Figures are MB/s of acknowledged 1 KiB records. Keyed loads send batches of up to "
    "16 KiB to 100 partitions. There is one producer, or four with 1,000 partitions or three "
    "nodes. Kafka with a flush has `flush.messages=1`."
)
LATENCY_METHOD = (
    "Eight keyed producers offer a share of that volume's bandwidth. Figures are the milliseconds "
    "until a batch is acknowledged. Without a flush, Kafka does not wait for the disk at all."
)


def load(directory: Path) -> Runs:
    return [run for it in PARTS for run in json.loads((directory / f"{it}.json").read_text())]


def rounds(runs: Runs, wanted: Load, broker: str) -> list[Json]:
    """Returns the figures of each round. Fails without one, because a gap could hide a loss."""
    found = []
    for run in runs:
        case = run["case"]
        if (case["file_system"], case["disk"], case["row"], case["broker"]) == (*wanted, broker):
            if not run["figures"]:
                raise ValueError(f"{' '.join(wanted)} failed on {broker}: {run['error']}")
            found.append(run["figures"])
    if not found:
        raise ValueError(f"{' '.join(wanted)} was not measured on {broker}")
    return found


def median(figures: list[Json], name: str) -> float:
    value: float = statistics.median(it[name] for it in figures)
    return value


def rate_ratios(runs: Runs, wanted: Load, broker: str) -> Json:
    pairs = zip(rounds(runs, wanted, "ringlog"), rounds(runs, wanted, broker), strict=True)
    return spread([ours["mb_per_s"] / theirs["mb_per_s"] for ours, theirs in pairs])


def rate_table(runs: Runs, titles: Sequence[str]) -> str:
    lines = [["Load", "Ringlog", "Kafka, no flush", "Ratio", "Kafka, flush", "Ratio"]]
    for title in titles:
        cells = [title]
        for broker in BROKERS:
            cells.append(number(median(rounds(runs, LOADS[title], broker), "mb_per_s")))
            if broker != "ringlog":
                cells.append(ratio(rate_ratios(runs, LOADS[title], broker), is_higher_better=True))
        lines.append(cells)
    return markdown(lines)


def keeps_up(figures: list[Json]) -> bool:
    return sum(it["keeps_up"] for it in figures) * 2 > len(figures)


def latency_table(runs: Runs) -> str:
    lines = [["Load", "Percentile", *BROKERS.values()]]
    for title, wanted in FIXED_LOADS.items():
        ours = rounds(runs, wanted, "ringlog")
        for name in ["p50", "p99"]:
            cells = [title if name == "p50" else "", name]
            for broker in BROKERS:
                figures = rounds(runs, wanted, broker)
                value = median(figures, f"{name}_ms")
                if not keeps_up(figures):
                    cells.append(f"Reaches only {number(median(figures, 'mb_per_s'))} MB/s")
                elif not keeps_up(ours) or value < median(ours, f"{name}_ms"):
                    cells.append(f"**{number(value)}**")
                else:
                    cells.append(number(value))
            lines.append(cells)
    return markdown(lines)


def rate_sentence(runs: Runs) -> str:
    def of(broker: str, *titles: str) -> list[float]:
        return [rate_ratios(runs, LOADS[it], broker)["median"] for it in titles]

    plain, keyed = of("kafka", "16 KiB batches", "Keyed")
    one, eight = of("kafka-flush", "Keyed", "Keyed, eight producers")
    return (
        f"on an emulated cloud volume with 16 KiB batches, it has {plain:.2f} of Kafka's unflushed "
        f"throughput, or {keyed:.2f} with keys. If Kafka flushes too, Ringlog is {one:.0f} times "
        f"as fast with one keyed producer, and {eight:.0f} times with eight."
    )


def latency_sentence(runs: Runs) -> str:
    def p99(title: str, broker: str) -> str:
        figures = rounds(runs, FIXED_LOADS[title], broker)
        return f"{median(figures, 'p99_ms'):.1f} ms" if keeps_up(figures) else "overloaded"

    return (
        f"at a quarter of that volume's bandwidth, its p99 is {p99('A quarter', 'ringlog')}, and "
        f"unflushed Kafka's is {p99('A quarter', 'kafka')}. At half, they are "
        f"{p99('Half', 'ringlog')} and {p99('Half', 'kafka')}."
    )


def flaws_text(runs: Runs) -> str:
    """Lists the invalid runs whose figures the tables include."""
    lines = [
        paragraph(
            f"- `{case['row']}` on {BROKERS[case['broker']]} ({case['disk']}, "
            f"{case['file_system']}), round {case['round']}: {reason}",
            indent="  ",
        )
        for case, figures in ((it["case"], it["figures"]) for it in runs)
        if figures["keeps_up"]
        for reason in figures["invalid"]
    ]
    if not lines:
        return "All these runs are [valid](README.md#reading-the-report)."
    return "\n".join(["The tables include these flawed runs:\n", *lines])
