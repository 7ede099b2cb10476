"""Turns the JSON of bench/disks into the tables of bench/publish-results."""

import json
import statistics
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from scripts.results.tables import (
    BROKERS,
    DEFAULTS,
    EQUAL_PAIRS,
    Json,
    Pair,
    markdown,
    number,
    paragraph,
    ratio,
    spread,
)

Runs = list[Json]


class Load(NamedTuple):
    """A case of bench/disks. The last two fields apply only to Ringlog."""

    disk: str
    row: str
    file_system: str = "xfs"
    shards: int = 2
    journal: str = "same"


PARTS = (
    "emulated", "latency", "ext4", "small-drives", "server-nvme", "desktop-nvme", "sata", "raid",
    "checkpoints", "cluster", "variants-shards", "variants-ext4", "variants-journal",
    "variants-nvme", "variants-quiet",
)
DRIVE_TITLES = {
    "gp3": "Cloud volume",
    "cached": "Cloud volume with a cache",
    "nvme": "A fraction of an NVMe",
    "server-nvme": "Server NVMe",
    "desktop-nvme": "Desktop NVMe",
    "sata": "SATA SSD",
    "raid": "Hard-disk RAID",
}
# The rows that run on every drive.
DRIVE_ROWS = {"keyed-8": "Keyed, eight producers", "bulk-4": "Bulk, four producers"}
DRIVE_LOADS = [Load(disk, row) for disk in DRIVE_TITLES for row in DRIVE_ROWS]
VOLUME_LOADS = {
    "16 KiB batches": Load("gp3", "16k"),
    "Keyed": Load("gp3", "keyed"),
    "Keyed, 1,000 partitions": Load("gp3", "keyed-wide"),
    "Keyed, three nodes": Load("gp3", "replicated"),
    "Keyed, ext4": Load("gp3", "keyed", "ext4"),
}
FIXED_LOADS = {"A quarter": Load("gp3", "quarter"), "Half": Load("gp3", "half")}
# Kafka with a flush cannot reach the fixed loads.
LATENCY_BROKERS = ("ringlog-kill-safe", "kafka", "ringlog")
VARIANT_ROWS = ("16k", "keyed", "keyed-wide")
SEE_ABOVE = "See above"

DRIVE_METHOD = (
    "Figures are MB/s of acknowledged records on XFS, with two shards. Kafka with a flush has "
    "`flush.messages=1`, and 16 MiB producer buffers in `keyed-8`. Drives marked † ran in slow "
    "time, which hides CPU time; Kafka with a flush needs that only on the server NVMe. A ratio "
    "without a range is of one run. The last column divides power-safe Ringlog by Kafka without a "
    "flush, which are the two defaults."
)
VOLUME_METHOD = (
    "Further loads on the cloud volume have one producer, or four with 1,000 partitions or three "
    "nodes."
)
LATENCY_METHOD = (
    "Eight keyed producers offer a share of that volume's bandwidth. Figures are the milliseconds "
    "until a batch is acknowledged, in bold where Ringlog's is the higher. Kafka with a flush "
    "cannot reach these rates."
)


def load(directory: Path) -> Runs:
    return [run for it in PARTS for run in json.loads((directory / f"{it}.json").read_text())]


def load_of(case: Json) -> Load:
    own = {it: case[it] for it in Load._fields if case[it] is not None}
    return Load(**own)


def broker_of(case: Json) -> str:
    """Returns a key of `BROKERS`."""
    return "-".join(filter(None, [case["broker"], case["mode"]]))


def outcomes(runs: Runs, wanted: Load, broker: str) -> Runs:
    """Returns the outcome of each round. Fails without one, because a gap could hide a loss."""
    found = [it for it in runs if (load_of(it["case"]), broker_of(it["case"])) == (wanted, broker)]
    name = " ".join(map(str, wanted))
    if not found:
        raise ValueError(f"{name} was not measured on {broker}")
    for run in found:
        if not run["figures"]:
            raise ValueError(f"{name} failed on {broker}: {run['error']}")
    return found


def rounds(runs: Runs, wanted: Load, broker: str) -> list[Json]:
    return [it["figures"] for it in outcomes(runs, wanted, broker)]


def drive_title(runs: Runs, disk: str) -> str:
    """Marks a drive that ran in slow time."""
    own = (it["figures"] for it in runs if it["case"]["disk"] == disk and it["figures"])
    return DRIVE_TITLES[disk] + (" †" if any(it["slow_factor"] != 1 for it in own) else "")


def median(figures: list[Json], name: str) -> float:
    value: float = statistics.median(it[name] for it in figures)
    return value


def rate_text(runs: Runs, wanted: Load, broker: str) -> str:
    return number(median(rounds(runs, wanted, broker), "mb_per_s"))


def rate_ratios(runs: Runs, wanted: Load, pair: Pair) -> Json:
    both = zip(*(rounds(runs, wanted, it) for it in pair), strict=True)
    return spread([ours["mb_per_s"] / theirs["mb_per_s"] for ours, theirs in both])


def rate_table(runs: Runs, loads: Mapping[str, Load]) -> str:
    titles = [it for pair in EQUAL_PAIRS for it in (*(BROKERS[name] for name in pair), "Ratio")]
    lines = [["Load", *titles, "Ratio of the defaults"]]
    for title, wanted in loads.items():
        cells = [title]
        for pair in (*EQUAL_PAIRS, DEFAULTS):
            if pair in EQUAL_PAIRS:
                cells += [rate_text(runs, wanted, it) for it in pair]
            cells.append(ratio(rate_ratios(runs, wanted, pair), is_higher_better=True))
        lines.append(cells)
    return markdown(lines)


def drive_table(runs: Runs) -> str:
    titles = (f"{drive_title(runs, it.disk)}: `{it.row}`" for it in DRIVE_LOADS)
    return rate_table(runs, dict(zip(titles, DRIVE_LOADS, strict=True)))


def keeps_up(figures: list[Json]) -> bool:
    return sum(it["keeps_up"] for it in figures) * 2 > len(figures)


def figure_text(figures: list[Json], name: str) -> str:
    """Returns the median, or the rate of a broker that did not keep up."""
    if keeps_up(figures):
        return number(median(figures, name))
    return f"Reaches only {number(median(figures, 'mb_per_s'))} MB/s"


def latency_table(runs: Runs) -> str:
    lines = [["Load", "Percentile", *(BROKERS[it] for it in LATENCY_BROKERS)]]
    for title, wanted in FIXED_LOADS.items():
        kafka = rounds(runs, wanted, "kafka")
        for name in ["p50", "p99"]:
            cells = [title if name == "p50" else "", name]
            for broker in LATENCY_BROKERS:
                figures = rounds(runs, wanted, broker)
                text = figure_text(figures, f"{name}_ms")
                is_higher = median(figures, f"{name}_ms") > median(kafka, f"{name}_ms")
                is_loss = keeps_up(kafka) and (is_higher or not keeps_up(figures))
                cells.append(f"**{text}**" if is_loss else text)
            lines.append(cells)
    return markdown(lines)


def variant_cell(runs: Runs, wanted: Load, name: str) -> str:
    """Returns Ringlog's figure, in bold if it missed its target."""
    if wanted in (*VOLUME_LOADS.values(), *FIXED_LOADS.values()):
        return SEE_ABOVE
    text = figure_text(rounds(runs, wanted, "ringlog"), name)
    is_missed = any(it["is_met"] is False for it in outcomes(runs, wanted, "ringlog"))
    return f"**{text}**" if is_missed else text


def variant_tables(runs: Runs) -> str:
    shares = [
        ["Share of the bandwidth", "Eight shards", "ext4", "Journal on another disk", "`nvme`"]
    ]
    for row in VARIANT_ROWS:
        loads = [
            Load("gp3", row, shards=8), Load("gp3", row, "ext4"),
            Load("gp3", row, journal="second"), Load("nvme", row),
        ]
        shares.append([f"`{row}`", *(variant_cell(runs, it, "share") for it in loads)])
    latencies = [["Batch p99 in ms", "Journal on the same disk", "Journal on another disk"]]
    for row in ("quarter", "half", "quiet"):
        loads = [Load("gp3", row), Load("gp3", row, journal="second")]
        latencies.append([f"`{row}`", *(variant_cell(runs, it, "p99_ms") for it in loads)])
    return f"{markdown(shares)}\n\n{markdown(latencies)}"


def setup_text(it: Load) -> str:
    shards = f", {it.shards} shards" * (it.shards != Load._field_defaults["shards"])
    journal = ", journal on another disk" * (it.journal == "second")
    return f"{it.disk}, {it.file_system}{shards}{journal}"


def flaws_text(runs: Runs) -> str:
    """Lists the invalid runs whose figures the tables include."""
    lines = [
        paragraph(
            f"- `{case['row']}` on {BROKERS[broker_of(case)]} "
            f"({setup_text(load_of(case))}), round {case['round']}: {reason}",
            indent="  ",
        )
        for case, figures in ((it["case"], it["figures"]) for it in runs)
        if figures["keeps_up"]
        for reason in figures["invalid"]
    ]
    if not lines:
        return "All these runs are [valid](README.md#reading-the-report)."
    return "\n".join(["The tables include these flawed runs:\n", *lines])
