"""Fills the README's chart, and its text alternative, from the runs on every drive."""

from scripts.disks.rows import DRIVES
from scripts.results.chart import Bar, Chart, Group
from scripts.results.disks import DRIVE_ROWS, DRIVE_TITLES, Load, Runs, drive_title, median, rounds
from scripts.results.tables import BROKERS, number

TITLE = "Share of an emulated drive's bandwidth that becomes acknowledged records"
NOTES = (
    "Longer is better. The bars of a pair give the same guarantee. Figures are rates in MB/s.",
    "† Measured in slow time, which hides CPU time: real cores may not reach these rates.",
)


def limits_text(disk: str) -> str:
    limits = DRIVES[disk].limits
    words = [f"{limits.bytes_per_second / 1e6:,.0f} MB/s"]
    if limits.flush_s:
        words.append(f"{limits.flush_s * 1e3:g} ms flush")
    if limits.seek_s:
        words.append(f"{limits.seek_s * 1e3:g} ms seek")
    return ", ".join(words)


def bar(runs: Runs, wanted: Load, broker: str) -> Bar:
    figures = rounds(runs, wanted, broker)
    return Bar(median(figures, "share"), number(median(figures, "mb_per_s")))


def summary(runs: Runs) -> str:
    """Describes the chart in words: each broker's lowest and highest share for each load."""
    sentences = [f"Bar chart. {TITLE}, on {len(DRIVE_TITLES)} kinds of drive."]
    for row, title in DRIVE_ROWS.items():
        ranges = []
        for broker, name in BROKERS.items():
            shares = [bar(runs, Load(it, row), broker).share * 100 for it in DRIVE_TITLES]
            low, high = (f"{it:.{0 if it >= 10 else 1}f}" for it in (min(shares), max(shares)))
            ranges.append(f"{name} {low} to {high}%")
        sentences.append(f"{title}: {'; '.join(ranges)}.")
    return " ".join(sentences)


def chart(runs: Runs) -> Chart:
    groups = [
        Group(
            drive_title(runs, disk), limits_text(disk),
            [[bar(runs, Load(disk, row), it) for it in BROKERS] for row in DRIVE_ROWS],
        )
        for disk in DRIVE_TITLES
    ]
    series, panels = list(BROKERS.values()), list(DRIVE_ROWS.values())
    return Chart(TITLE, summary(runs), series, panels, groups, NOTES)
