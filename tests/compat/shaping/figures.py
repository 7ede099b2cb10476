"""What tests/compat/shapes compares: the figures of a shape file, and a broker's costs."""

import bisect
import os
import threading
import time
from pathlib import Path

SAMPLE_INTERVAL_S = 0.05
SHAPE_TOLERANCE = 0.10
COST_TOLERANCE = 0.25
# Each figure, and the relative difference that it may have.
TOLERANCES = {
    "records/s": SHAPE_TOLERANCE,
    "peak records/s": SHAPE_TOLERANCE,
    "records/batch": SHAPE_TOLERANCE,
    "bytes/batch": SHAPE_TOLERANCE,
    "skew": SHAPE_TOLERANCE,
    "CPU ms": COST_TOLERANCE,
    "disk MB": COST_TOLERANCE,
}


def length_s(shape: dict) -> float:
    return len(shape["topics"][0]["flows"][0]["records_by_interval"]) * shape["interval_ms"] / 1e3


def of_shape(shape: dict) -> dict[str, float]:
    """Takes a shape with one topic. The peak is its busiest second."""
    flows = shape["topics"][0]["flows"]

    def totals(field: str) -> list[int]:
        return [sum(each) for each in zip(*(flow[field] for flow in flows), strict=True)]

    by_interval, by_partition = totals("records_by_interval"), totals("records_by_partition")
    records, width = sum(by_interval), 1000 // shape["interval_ms"]
    batches = sum(each[0] for flow in flows for mix in flow["mixes"] for each in mix["classes"])
    seconds = (by_interval[first : first + width] for first in range(len(by_interval)))
    return {
        "records/s": records / length_s(shape),
        "peak records/s": max(map(sum, seconds)),
        "records/batch": records / batches,
        "bytes/batch": sum(flow["stored_bytes"] for flow in flows) / batches,
        "skew": max(by_partition) * len(by_partition) / records,
    }


class CostMeter:
    """Samples a process, so that the costs of a load can exclude what precedes and follows it.

    The kernel counts a write when it is submitted or when it dirties a page.
    """

    def __init__(self, process_id: int) -> None:
        self.directory = Path(f"/proc/{process_id}")
        self.samples: list[tuple[float, float, float]] = []
        self.is_done = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self) -> CostMeter:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_done.set()
        self.thread.join()

    def run(self) -> None:
        self.sample()
        while not self.is_done.wait(SAMPLE_INTERVAL_S):
            self.sample()
        self.sample()

    def sample(self) -> None:
        user, system = (self.directory / "stat").read_text().rsplit(")")[-1].split()[11:13]
        cpu_ms = 1e3 * (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
        counters = dict(it.split(": ") for it in (self.directory / "io").read_text().splitlines())
        self.samples.append((time.time(), cpu_ms, int(counters["write_bytes"]) / 1e6))

    def between(self, start: float, end: float) -> dict[str, float]:
        """Takes Unix times."""
        first = self.samples[max(0, bisect.bisect(self.samples, (start,)) - 1)]
        last = self.samples[min(len(self.samples) - 1, bisect.bisect(self.samples, (end,)))]
        return {"CPU ms": last[1] - first[1], "disk MB": last[2] - first[2]}
