"""Turns the JSON of bench/slow-node into the table and the sentence of bench/publish-results."""

import json
from pathlib import Path

from results_tables import BROKERS, Json, markdown, number

# For each broker, the figures of each client.
Clients = dict[str, dict[str, Json]]

ROW = "disk-300ms"
METHOD = (
    "One of three cloud volumes takes 300 ms per operation for 16 s, once for each broker. Each "
    "figure is the worst of four clients, and counts from when a record was due. The last starts "
    "2 s after the node has left every ISR, or 2 s after the fault."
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
            if not figures["healthy"] or not figures["after"]:
                raise ValueError(f"{ROW} has no latency of {name} on {broker}; measure it again")
    return {it: by_broker[it]["clients"] for it in BROKERS}


def table(clients: Clients) -> str:
    lines = [["Broker", "Healthy p99 (ms)", "Longest wait (s)", "p99 afterwards (ms)"]]
    for broker, title in BROKERS.items():
        figures = [
            (it["healthy"]["p99_ms"], it["longest_latency_s"], it["after"]["p99_ms"])
            for it in clients[broker].values()
        ]
        lines.append([title, *(number(max(it)) for it in zip(*figures, strict=True))])
    return markdown(lines)


def sentence(clients: Clients) -> str:
    """States the figures of each broker's worst client."""
    waits, factors = {}, {}
    for broker, own in clients.items():
        factor = max(it["after"]["p99_ms"] / it["healthy"]["p99_ms"] for it in own.values())
        factors[broker] = f"{factor:.{0 if factor >= 10 else 1}f} times"
        waits[broker] = f"{max(it['longest_latency_s'] for it in own.values()):.1f} s"
    return (
        f"when one node of three gets a 300 ms disk, Ringlog's clients wait up to "
        f"{waits['ringlog']} and then have up to {factors['ringlog']} their usual p99, against "
        f"{waits['kafka']} and {factors['kafka']} for Kafka without a flush, and "
        f"{waits['kafka-flush']} and {factors['kafka-flush']} with one."
    )
