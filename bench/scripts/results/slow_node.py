"""Turns the JSON of bench/slow-node into the table of bench/publish-results."""

import json
from pathlib import Path

from scripts.results.tables import BROKERS, Json, markdown, number

# For each broker, the figures of each client.
Clients = dict[str, dict[str, Json]]

ROW = "disk-300ms"
METHOD = (
    "One of three cloud volumes takes 300 ms per operation for 16 s, once for each broker. Each "
    "figure is the worst of four clients, and counts from when a record was due. The last starts "
    "2 s after the node has left every ISR, or 2 s after the fault. It omits a stalled client, "
    "which waited for earlier records until the end. Without a flush, Kafka acknowledges from the "
    "page cache, which holds this load for the whole time. Its three JVMs share the cores with "
    "the clients, which can raise its p99."
)


def load(directory: Path) -> Clients:
    return clients_of(json.loads((directory / "slow-node.json").read_text()))


def clients_of(outcomes: list[Json]) -> Clients:
    """Fails unless every broker has all figures, because a gap could hide a loss."""
    by_broker = {it["broker"]: it for it in outcomes if it["row"] == ROW}
    for broker in BROKERS:
        if broker not in by_broker:
            raise ValueError(f"{ROW} was not measured on {broker}")
        outcome = by_broker[broker]
        if problem := outcome["error"] or "; ".join(outcome["losses"]):
            raise ValueError(f"{ROW} failed on {broker}: {problem}")
        for name, figures in outcome["clients"].items():
            if not figures["healthy"]:
                raise ValueError(f"{ROW} has no latency of {name} on {broker}; measure it again")
        if not any(it["after"] for it in outcome["clients"].values()):
            raise ValueError(f"{ROW} stalled all clients on {broker}, so it has no p99 afterwards")
    return {it: by_broker[it]["clients"] for it in BROKERS}


def worst(own: dict[str, Json]) -> list[float]:
    """Returns the highest healthy p99, longest wait and p99 afterwards of a broker's clients."""
    return [
        max(it["healthy"]["p99_ms"] for it in own.values()),
        max(it["longest_latency_s"] for it in own.values()),
        max(it["after"]["p99_ms"] for it in own.values() if it["after"]),
    ]


def stall_note(own: dict[str, Json]) -> str:
    """Counts the clients that the p99 afterwards omits."""
    count = sum(not it["after"] for it in own.values())
    return f" ({count} of {len(own)} clients stalled)" if count else ""


def table(clients: Clients) -> str:
    lines = [["Broker", "Healthy p99 (ms)", "Longest wait (s)", "p99 afterwards (ms)"]]
    for broker, title in BROKERS.items():
        healthy, wait, p99 = map(number, worst(clients[broker]))
        lines.append([title, healthy, wait, p99 + stall_note(clients[broker])])
    return markdown(lines)
