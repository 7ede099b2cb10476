"""The loads of tests/compat/shapes, as scripts that either client can play.

A script has one line for each record: the microsecond at which it is due, its key or nothing, and
its value, separated by tabs. A line without a value commits the transaction.
"""

import dataclasses
import json
import random
from collections.abc import Iterator

WORDS = [f"{word}-{number}" for word in ("item", "store", "region") for number in range(40)]
KEY_COUNT = 10_000
BURST_PERIOD_S = 4
BURST_S = 1


@dataclasses.dataclass(frozen=True)
class Load:
    name: str
    partitions: int
    producers: int
    # Records per second of all producers, outside the bursts.
    rate: int
    # The median; the sizes are log-normal.
    value_size: int
    has_keys: bool = True
    # Key k of n has the weight 1 / k^skew.
    skew: float = 0
    codec: str = "none"
    linger_ms: int = 5
    burst_factor: int = 1
    transaction_records: int = 0


LOADS = (
    Load("keyed", partitions=24, producers=2, rate=4000, value_size=300),
    Load("compressed", 6, 2, 3000, 600, has_keys=False, codec="zstd", linger_ms=20),
    Load("transactional", 6, 2, 2000, 300, transaction_records=100),
    Load("skewed", 12, 2, 4000, 300, skew=1.2, codec="lz4", linger_ms=10),
    Load("bursty", 8, 2, 1000, 300, burst_factor=10),
)


def value(draw: random.Random, size: int) -> str:
    """Returns a JSON event, which compresses like an application's."""
    fields = {"id": f"{draw.getrandbits(64):x}", "amount": draw.randrange(10**6)}
    return json.dumps({**fields, "tags": draw.choices(WORDS, k=max(1, size // 12 - 4))})


def script(load: Load, producer: int, seconds: int) -> Iterator[str]:
    draw = random.Random(f"{load.name} {producer}")
    weights = (1 / rank**load.skew for rank in range(1, KEY_COUNT + 1))
    keys = draw.choices(range(KEY_COUNT), list(weights), k=5 * KEY_COUNT)
    time_s, count = 0.0, 0
    while time_s < seconds:
        key = f"customer-{draw.choice(keys)}" if load.has_keys else ""
        size = int(load.value_size * draw.lognormvariate(0, 0.4))
        due_us = int(time_s * 1e6)
        yield f"{due_us}\t{key}\t{value(draw, size)}\n"
        count += 1
        if load.transaction_records and count % load.transaction_records == 0:
            yield f"{due_us}\t\t\n"
        factor = load.burst_factor if time_s % BURST_PERIOD_S < BURST_S else 1
        time_s += draw.expovariate(load.rate * factor / load.producers)
