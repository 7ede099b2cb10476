"""The text formats of bench/publish-results."""

import statistics
import textwrap
from collections.abc import Sequence
from typing import Any

Json = dict[str, Any]

BROKERS = {
    "ringlog-kill-safe": "Ringlog, kill-safe",
    "kafka": "Kafka, no flush",
    "ringlog": "Ringlog, power-safe",
    "kafka-flush": "Kafka, flush",
}
# A Ringlog and the Kafka to which it is compared.
Pair = tuple[str, str]
EQUAL_PAIRS = (("ringlog-kill-safe", "kafka"), ("ringlog", "kafka-flush"))
DEFAULTS = ("ringlog", "kafka")


def spread(values: Sequence[float]) -> Json:
    """Returns the fields that `bench compare --json` has for a figure."""
    median = statistics.median(values)
    return {"median": median, "min": min(values), "max": max(values), "count": len(values)}


def number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def ratio(ratios: Json, *, is_higher_better: bool) -> str:
    """Returns the median and the range, in bold if the median favours Kafka."""
    median = round(ratios["median"], 2)
    ends = "" if ratios["count"] == 1 else f" ({ratios['min']:.2f}–{ratios['max']:.2f})"
    text = f"{median:.2f}{ends}"
    is_loss = median < 1 if is_higher_better else median > 1
    return f"**{text}**" if is_loss else text


def markdown(rows: Sequence[Sequence[str]]) -> str:
    """Returns a table whose first row is the header."""
    lines = [f"| {' | '.join(it)} |" for it in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])


def paragraph(text: str, indent: str = "") -> str:
    return textwrap.fill(
        text, 120, break_on_hyphens=False, break_long_words=False, subsequent_indent=indent
    )
