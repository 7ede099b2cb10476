"""Builds the README's table of headline figures."""

from scripts.results import disks, slow_node
from scripts.results.tables import BROKERS, DEFAULTS, EQUAL_PAIRS, Json, Pair, markdown, number

NOT_MEASURED = "–"
# A workload of `bench compare` for each of EQUAL_PAIRS, and its figure.
REPLAYS = ("replay/kill-safe", "replay/power-safe")
MEMORY_ROWS = {
    "Disk in memory: prepared requests (MB/s)": (REPLAYS, "mb_per_s"),
    "Broker CPU for those (ms/MB)": (REPLAYS, "cpu_ms_per_mb"),
    "Broker CPU for a backlog's first read (ms/MB)": (
        ("librdkafka-backlog", None),
        "first_read_cpu_ms_per_mb",
    ),
}


def rate_loads(runs: disks.Runs) -> list[disks.Load]:
    """Returns the first load of the chart, and Ringlog's worst in each comparison."""

    def worst(pair: Pair) -> disks.Load:
        return min(disks.DRIVE_LOADS, key=lambda it: disks.rate_ratios(runs, it, pair)["median"])

    return list(dict.fromkeys([disks.DRIVE_LOADS[0], *map(worst, (*EQUAL_PAIRS, DEFAULTS))]))


def rate_row(runs: disks.Runs, load: disks.Load) -> list[str]:
    title = f"{disks.DRIVE_TITLES[load.disk]}: {disks.DRIVE_ROWS[load.row].lower()} (MB/s)"
    return [title, *(disks.rate_text(runs, load, it) for it in BROKERS)]


def latency_row(runs: disks.Runs) -> list[str]:
    load = disks.FIXED_LOADS["Half"]
    cells = (
        disks.figure_text(disks.rounds(runs, load, it), "p99_ms")
        if it in disks.LATENCY_BROKERS
        else NOT_MEASURED
        for it in BROKERS
    )
    return ["p99 at half of the cloud volume's bandwidth (ms)", *cells]


def slow_node_row(clients: slow_node.Clients) -> list[str]:
    cells = ["Longest wait when one of three disks becomes slow (s)"]
    for broker in BROKERS:
        _, wait, _ = slow_node.worst(clients[broker])
        cells.append(number(wait) + slow_node.stall_note(clients[broker]))
    return cells


def pair_cells(memory: Json, name: str | None, figure: str) -> list[str]:
    """Fails without the row, because a front page that omits it could hide a loss."""
    if not name:
        return [NOT_MEASURED] * 2
    for row in memory["summary"]:
        if (row["workload"], row["figure"]) == (name, figure):
            return [number(row["values"][it]["median"]) for it in ["Ringlog", "Kafka"]]
    reasons = "".join(f"\n  {it}" for it in memory["exclusions"] if it.startswith(f"{name} on "))
    raise ValueError(
        f"{name} has no valid {figure}; measure its part again with PARTS on a quiet machine, or "
        f"raise MEMORY_GIB if the runs were short{reasons}"
    )


def table(memory: Json, runs: disks.Runs, clients: slow_node.Clients) -> str:
    return markdown([
        ["Figure", *BROKERS.values()],
        *(
            [title, *(cell for name in names for cell in pair_cells(memory, name, figure))]
            for title, (names, figure) in MEMORY_ROWS.items()
        ),
        *(rate_row(runs, it) for it in rate_loads(runs)),
        latency_row(runs),
        slow_node_row(clients),
    ])
