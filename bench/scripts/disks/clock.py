"""Slow time: a disk and the programs on it run slower by one factor, so that few cores can fill it.

CPU work takes as long as ever, so it looks cheaper by that factor.
"""

import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from scripts.emulated.disk import Limits, build

SOURCE = Path(__file__).resolve().with_suffix(".c")


@dataclass(frozen=True)
class Clock:
    """Starts at the real time. One of its seconds takes `factor` real seconds."""

    factor: float = 1
    monotonic_origin_ns: int = field(default_factory=time.monotonic_ns)
    unix_origin_ns: int = field(default_factory=time.time_ns)

    @property
    def is_slow(self) -> bool:
        return self.factor != 1

    def now(self) -> float:
        """Returns the seconds since the Unix epoch, as the programs see them."""
        elapsed_ns = (time.monotonic_ns() - self.monotonic_origin_ns) / self.factor
        return (self.unix_origin_ns + elapsed_ns) / 1e9

    def real_limits(self, limits: Limits) -> Limits:
        """Returns what to emulate, so that the programs see `limits`."""
        return replace(
            limits,
            bytes_per_second=limits.bytes_per_second / self.factor,
            operations_per_second=limits.operations_per_second / self.factor,
            latency_s=limits.latency_s * self.factor,
            burst_s=limits.burst_s * self.factor,
            flush_s=None if limits.flush_s is None else limits.flush_s * self.factor,
            seek_s=limits.seek_s * self.factor,
        )

    def launcher(self) -> list[str]:
        """Returns the prefix of a command that runs on this clock."""
        if not self.is_slow:
            return []
        setting = f"{self.factor} {self.monotonic_origin_ns} {self.unix_origin_ns}"
        # jemalloc's threads sleep until a time on the slow clock, which has passed on the real one.
        no_spinning = "_RJEM_MALLOC_CONF=background_thread:false"
        return ["env", f"LD_PRELOAD={library()}", f"SLOW_CLOCK={setting}", no_spinning]

    def is_used_by(self, pid: int) -> bool:
        return not self.is_slow or f"/{library().name}\n" in Path(f"/proc/{pid}/maps").read_text()


def library() -> Path:
    return build(SOURCE, "-shared", "-fPIC", "-ldl")
