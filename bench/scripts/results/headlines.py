"""Builds the README's table of headline figures."""

from scripts.results import disks, slow_node
from scripts.results.tables import BROKERS, Json, markdown, number

# The Kafka that gives Ringlog's guarantee comes first.
COLUMNS = ("ringlog", "kafka-flush", "kafka")
NOT_MEASURED = "–"
CPU_ROWS = {
    "Broker CPU to write (ms/MB)": ("replay", "cpu_ms_per_mb"),
    "Broker CPU for a backlog's first read (ms/MB)": (
        "librdkafka-backlog",
        "first_read_cpu_ms_per_mb",
    ),
}


def rate_loads(runs: disks.Runs) -> list[disks.Load]:
    """Returns the first load of the chart, and Ringlog's worst against each Kafka."""

    def worst(broker: str) -> disks.Load:
        return min(disks.DRIVE_LOADS, key=lambda it: disks.rate_ratios(runs, it, broker)["median"])

    return list(dict.fromkeys([disks.DRIVE_LOADS[0], *map(worst, COLUMNS[1:])]))


def rate_row(runs: disks.Runs, load: disks.Load) -> list[str]:
    title = f"{disks.DRIVE_TITLES[load.disk]}: {disks.DRIVE_ROWS[load.row].lower()} (MB/s)"
    rates = (disks.median(disks.rounds(runs, load, it), "mb_per_s") for it in COLUMNS)
    return [title, *map(number, rates)]


def latency_row(runs: disks.Runs, share: str, load: disks.Load) -> list[str]:
    cells = (
        disks.figure_text(disks.rounds(runs, load, it), "p99_ms")
        if it in disks.LATENCY_BROKERS
        else NOT_MEASURED
        for it in COLUMNS
    )
    return [f"p99 at {share.lower()} of the cloud volume's bandwidth (ms)", *cells]


def slow_node_row(clients: slow_node.Clients) -> list[str]:
    cells = ["Longest wait when one of three disks becomes slow (s)"]
    for broker in COLUMNS:
        _, wait, _ = slow_node.worst(clients[broker])
        cells.append(number(wait) + slow_node.stall_note(clients[broker]))
    return cells


def cpu_cells(memory: Json, name: str, figure: str) -> list[str]:
    """Fails without the row, because a front page that omits it could hide a loss."""
    for row in memory["summary"]:
        if (row["workload"], row["figure"]) == (name, figure):
            ours, theirs = (number(row["values"][it]["median"]) for it in ["Ringlog", "Kafka"])
            return [ours, NOT_MEASURED, theirs]
    reasons = "".join(f"\n  {it}" for it in memory["exclusions"] if it.startswith(f"{name} on "))
    raise ValueError(
        f"{name} has no valid {figure}; measure its part again with PARTS on a quiet machine, or "
        f"raise MEMORY_GIB if the runs were short{reasons}"
    )


def table(memory: Json, runs: disks.Runs, clients: slow_node.Clients) -> str:
    return markdown([
        ["Figure", *(BROKERS[it] for it in COLUMNS)],
        *(rate_row(runs, it) for it in rate_loads(runs)),
        *(latency_row(runs, share, load) for share, load in disks.FIXED_LOADS.items()),
        slow_node_row(clients),
        *([title, *cpu_cells(memory, *row)] for title, row in CPU_ROWS.items()),
    ])
