"""The third-party producers of bench/disks: java.java and rdkafka.c.

Both take ADDRESS TOPIC PRODUCERS IS_KEYED IS_IDEMPOTENT RECORD_SIZE RATE WARMUP_S SECONDS, where
a rate of 0 is full speed. They print the Unix time at which the warm-up ends, and then a line
`MICROSECONDS COUNT` for each latency of the records that were acknowledged in the measured time,
in ascending order. A latency counts from the record's scheduled time, and is capped at 120 s.
"""

import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from scripts.disks.processes import Report, RunError, Site
from scripts.disks.rows import ForeignLoad
from scripts.emulated.disk import build

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# Site.delete_topics finds it by this prefix.
TOPIC = "ringlog-bench-foreign"
# The same limit as in the reports of `bench`.
STEAL_PERCENT_MAX = 5
# The optimising compiler and a concurrent collector would take the broker's cores.
JAVA = [
    "java", "-Xmx1G", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:+PerfDisableSharedMem",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
]


def install(client: str) -> list[str]:
    """Returns the client's command. Needs the network, so it must precede `isolate`."""
    if client == "java":
        subprocess.check_output([ROOT / "tests/compat/install", "java"])
        if not shutil.which("javac"):
            raise RunError("the Java rows need JDK 25")
        return [*JAVA, "-cp", f"{ROOT}/target/compat/java/*", f"{HERE}/java.java"]
    try:
        return [str(build(HERE / "rdkafka.c", "-lrdkafka"))]
    except subprocess.CalledProcessError as error:
        raise RunError("cannot build the librdkafka producer; install librdkafka-dev") from error


@dataclass(frozen=True)
class Schedule:
    record_size: int
    # None for full speed.
    records_per_second: float | None
    warmup_s: float
    seconds: float


def percentile(counts_by_latency: Sequence[tuple[int, int]], percent: int) -> int:
    """Returns the lowest latency that this share of the records does not exceed."""
    total, seen = sum(count for _, count in counts_by_latency), 0
    for latency, count in counts_by_latency:
        seen += count
        if seen * 100 >= total * percent:
            return latency
    raise RunError("nothing was acknowledged in the measured time; raise --seconds")


def parse_report(output: str, schedule: Schedule, steal_percent: float) -> Report:
    """Returns a producer's output with the fields of `bench produce`, for records as batches."""
    first, *lines = output.splitlines()
    counts = [(int(latency), int(count)) for latency, count in map(str.split, lines)]
    size = sum(count for _, count in counts) * schedule.record_size
    stolen = f"the host had {steal_percent:.0f} % steal time; repeat the run"
    fields = {
        "timeline": [{"t_s": schedule.seconds, "mb_per_s": size / 1e6 / schedule.seconds}],
        "batch_us": {"p50": percentile(counts, 50), "p99": percentile(counts, 99)},
        "cpu": {"steal_percent": steal_percent},
        "invalid": [stolen] if steal_percent > STEAL_PERCENT_MAX else [],
    }
    return Report(fields, float(first), float(first) + schedule.seconds)


def host_ticks() -> list[int]:
    """Returns the host's CPU time by state. The last state is steal time."""
    return [int(it) for it in Path("/proc/stat").read_text().split()[1:9]]


def create_topic(site: Site, address: str, options: Sequence[str]) -> None:
    command = ["topic", "create", TOPIC, "-b", address, *options]
    site.spawn("create", site.programs / "ringlog", *command).finish()


class ForeignProducer:
    """A running load of a third-party client, on the topic of `create_topic`."""

    def __init__(
        self, site: Site, command: Sequence[str], address: str, load: ForeignLoad,
        schedule: Schedule,
    ) -> None:
        self.schedule, self.first_ticks = schedule, host_ticks()
        arguments = (
            load.producer_count, load.is_keyed, load.is_idempotent, schedule.record_size,
            schedule.records_per_second or 0, schedule.warmup_s, schedule.seconds,
        )
        words = (str(it).lower() for it in arguments)
        self.process = site.spawn(load.client, *command, address, TOPIC, *words)

    def report(self) -> Report:
        output = self.process.finish()
        ticks = [new - old for old, new in zip(self.first_ticks, host_ticks(), strict=True)]
        return parse_report(output, self.schedule, 100 * ticks[-1] / sum(ticks))
