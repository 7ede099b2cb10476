"""Measures one case of bench/disks on a started cluster."""

import argparse
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from scripts.disks.clients import ForeignProducer, Schedule, create_topic
from scripts.disks.clock import Clock
from scripts.disks.outcomes import KAFKA_MODES, Case, Figures, Usage
from scripts.disks.processes import TIMEOUT_S, Cluster, Producer, Report, RunError, Site, pause
from scripts.disks.rows import DRIVES, FOLLOW_S_MAX, ROWS, ForeignLoad
from scripts.emulated.disk import Counts, Limits

# Batch latency omits the producer's own queue, so it counts only if the offered rate is reached.
OFFERED_RATE_FRACTION_MIN = 0.97
# The rate has followed a change once every window has this fraction of the share before it.
FOLLOWED_FRACTION_MIN = 0.9
FOLLOW_WINDOW_S = 2
FOLLOW_STEP_S = 0.25
BEFORE_CHANGE_S = 4
# The busy load's measurement starts this much before the quiet topic's, and ends as much after it.
QUIET_MARGIN_S = 1.5
# A higher latency of the disk has lasted this long when the measurement starts.
SETTLE_S = 25
# The broker gets this much more warm-up to notice that its disk has changed since its start.
MEASURE_AGAIN_S = 5
# In slow time, a load may also overrun by this much of its own time.
SLOW_OVERRUN_S = 10
# Kafka flushes several files for each new partition, which would take minutes in slow time. The
# limits therefore apply once the load has written this much.
KAFKA_UNLIMITED_SIZE = 16 << 20
# A disk that wrote less of the acknowledged bytes has left the rest in the page cache.
WRITTEN_FRACTION_MIN = 0.95
# How the reason begins with which `bench` rejects a run for the CPU time of its clients.
CPU_REASON = "the clients took "
# A JVM whose JIT compiler uses more of a core still runs slow code, and delays the clients.
COMPILER_CORES_MAX = 0.1
COLD_REASON = "the JIT compiler was still busy"

Load = Producer | ForeignProducer


@dataclass(frozen=True)
class Sample:
    at: float
    cpu_s: float
    compiler_s: float
    # Of the data disks, then of the journals' disks if there are any.
    counts: list[list[Counts]]


@dataclass
class Meter:
    """Samples a cluster, because a load reports its measured time only afterwards."""

    cluster: Cluster
    clock: Clock
    samples: list[Sample] = field(default_factory=list)

    def sample(self) -> None:
        groups = (it for it in (self.cluster.data_disks, self.cluster.journal_disks) if it)
        counts = [[disk.counts() for disk in group] for group in groups]
        cpu_s = sum(it.cpu_s() for it in self.cluster.brokers)
        compiler_s = sum(it.compiler_s() for it in self.cluster.brokers)
        self.samples.append(Sample(self.clock.now(), cpu_s, compiler_s, counts))

    def written_size(self) -> int:
        """Returns what the first data disk has written since the first sample."""
        first, last = (self.samples[it].counts[0][0] for it in (0, -1))
        return last.written_size - first.written_size

    def nearest(self, at: float) -> Sample:
        return min(self.samples, key=lambda it: abs(it.at - at))


def usage(first: Sample, last: Sample, group: int, acknowledged: float, limits: Limits) -> Usage:
    """Describes one group of disks, while `acknowledged` bytes a second became records."""

    def rate(name: str) -> float:
        pairs = list(zip(first.counts[group], last.counts[group], strict=True))
        total: int = sum(getattr(new, name) - getattr(old, name) for old, new in pairs)
        return total / len(pairs) / (last.at - first.at)

    operations_max = limits.operations_per_second
    return Usage(
        kib_per_write=rate("written_size") / 1024 / (rate("write_count") or 1),
        bytes_per_acknowledged_byte=rate("written_size") / acknowledged,
        operations_share=rate("operation_count") / operations_max if operations_max else None,
        flushes_per_second=rate("flush_count"),
    )


def scaled(limits: Limits, bytes_factor: float, operations_factor: float) -> Limits:
    return replace(
        limits,
        bytes_per_second=limits.bytes_per_second * bytes_factor,
        operations_per_second=limits.operations_per_second * operations_factor,
    )


def time_to_follow(report: Report, changed: float, bytes_per_second_min: float) -> float | None:
    """Returns the time after `changed` from which every window has at least that rate."""
    follow_s = None
    last_step = math.floor((report.ended - FOLLOW_WINDOW_S - changed) / FOLLOW_STEP_S)
    for step in range(last_step, -1, -1):
        began = changed + step * FOLLOW_STEP_S
        if report.bytes_per_second(began, began + FOLLOW_WINDOW_S) < bytes_per_second_min:
            break
        follow_s = step * FOLLOW_STEP_S
    return follow_s


class Run:
    """One row's load. Its times and limits are those that the programs see on `clock`."""

    def __init__(self, args: argparse.Namespace, case: Case) -> None:
        self.case, self.row, self.drive = case, ROWS[case.row], DRIVES[case.disk]
        self.mode = KAFKA_MODES.get(case.broker, case.mode or self.row.mode)
        is_real_time = case.broker == "kafka-flush" and self.drive.has_slow_syncs
        self.clock = Clock(args.slow or (1 if is_real_time else self.drive.slow_factor))
        self.disk_gib: int = args.disk_gib or self.drive.size_gib
        scales = self.row.scales or (1, 1)
        self.first_limits, self.limits = (scaled(self.drive.limits, it, it) for it in scales)
        self.start_limits = scaled(self.first_limits, *self.row.start_scales or (1, 1))
        unit_s = 1 / self.clock.factor if args.real_seconds else 1
        self.warmup_s = self.drive.warmup_s
        if args.warmup_seconds is not None:
            self.warmup_s = args.warmup_seconds * unit_s
        self.asked_seconds: float = args.seconds * unit_s if args.seconds else self.drive.seconds
        self.seconds = self.asked_seconds
        # From the start of the load until the limits change.
        self.change_after_s = math.inf
        self.changed: float | None = None
        self.starts_unlimited = case.broker in KAFKA_MODES and self.clock.is_slow
        if self.starts_unlimited:
            self.first_limits = Limits()
        if self.row.scales:
            self.change_after_s = self.warmup_s + BEFORE_CHANGE_S
            self.seconds = BEFORE_CHANGE_S + FOLLOW_S_MAX + max(self.seconds, 2 * FOLLOW_WINDOW_S)
        if self.row.start_scales:
            self.warmup_s += MEASURE_AGAIN_S
        if self.row.later_latency_s:
            self.limits = replace(self.limits, latency_s=self.row.later_latency_s)
            self.change_after_s = self.warmup_s
            self.warmup_s += SETTLE_S
        if self.row.quiet_options:
            self.seconds += 2 * QUIET_MARGIN_S

    def resident_size(self) -> int:
        """Returns the most that a disk must keep, with a second for the start and the end."""
        if self.drive.is_fast:
            return 0
        rate = max(self.first_limits.bytes_per_second, self.limits.bytes_per_second)
        if self.row.records_per_second:
            rate = self.row.records_per_second * self.row.record_size
        return int(rate * (self.warmup_s + self.seconds + 1))

    def records_per_second(self) -> float | None:
        if self.row.offered_share:
            return self.row.offered_share * self.limits.bytes_per_second / self.row.record_size
        return self.row.records_per_second

    def start_bench(self, site: Site, address: str, load: str) -> list[Load]:
        row = self.row
        options = [*load.split(), f"--class={self.mode}", f"--record-size={row.record_size}"]
        options += [f"--replication-factor={row.node_count}", f"--seconds={self.seconds}"]
        options += [f"--warmup-seconds={self.warmup_s}", f"--max-bytes={self.disk_gib}GiB"]
        if rate := self.records_per_second():
            options += [f"--rate={rate:.0f}"]
        if self.case.broker == "kafka-flush" and row.flushing_kafka_buffer_mib:
            options += [f"--buffer-memory={row.flushing_kafka_buffer_mib}MiB"]
        producers: list[Load] = [Producer(site, "bench", address, options)]
        if row.quiet_options:
            options = [*row.quiet_options.split(), f"--class={self.mode}"]
            options += [f"--warmup-seconds={self.warmup_s + QUIET_MARGIN_S}"]
            options += [f"--seconds={self.asked_seconds}"]
            producers.append(Producer(site, "quiet-bench", address, options))
        return producers

    def start_foreign(
        self, site: Site, address: str, load: ForeignLoad, command: Sequence[str]
    ) -> list[Load]:
        options = [f"--partitions={load.partition_count}"]
        options += [f"--replication-factor={self.row.node_count}"]
        if self.row.node_count > 1:
            options += ["--config=min.insync.replicas=2"]
        if self.case.broker == "kafka-flush":
            options += ["--config=flush.messages=1"]
        elif self.case.mode == "kill-safe":
            options += ["--config=flush.before.ack=false"]
        create_topic(site, address, options)
        rate = self.records_per_second()
        schedule = Schedule(self.row.record_size, rate, self.warmup_s, self.seconds)
        return [ForeignProducer(site, command, address, load, schedule)]

    def watch(self, cluster: Cluster, producers: list[Load], meter: Meter) -> None:
        """Samples the cluster until the load ends, and changes the limits when that is due."""
        started = self.clock.now()
        overrun_s = TIMEOUT_S / self.clock.factor + (SLOW_OVERRUN_S if self.clock.is_slow else 0)
        while not all(it.process.has_ended() for it in producers):
            pause()
            for broker in cluster.brokers:
                broker.check_alive()
            meter.sample()
            elapsed_s = self.clock.now() - started
            has_load = self.starts_unlimited and meter.written_size() > KAFKA_UNLIMITED_SIZE
            if not self.changed and (has_load or elapsed_s > self.change_after_s):
                cluster.limit(self.clock.real_limits(self.limits))
                self.changed = self.clock.now()
            if elapsed_s > self.warmup_s + self.seconds + overrun_s:
                raise RunError(f"the load overran its time by {overrun_s:.0f} s")

    def measure(self, site: Site, cluster: Cluster, clients: Mapping[str, list[str]]) -> Figures:
        """Runs the load. `clients` has the commands of the third-party clients."""
        cluster.limit(self.clock.real_limits(self.first_limits))
        meter, kind = Meter(cluster, self.clock), self.row.load
        if isinstance(kind, ForeignLoad):
            producers = self.start_foreign(site, cluster.address, kind, clients[kind.client])
        else:
            producers = self.start_bench(site, cluster.address, kind)
        self.watch(cluster, producers, meter)
        reports = [it.report() for it in producers]
        load, timed = reports[0], reports[-1]
        if self.clock.is_slow and load.began > self.clock.now():
            raise RunError("bench ignores LD_PRELOAD; slow time needs a dynamic build")
        if self.starts_unlimited and (self.changed or math.inf) > load.began:
            raise RunError("the disk was still unlimited after the warm-up; raise --warmup-seconds")
        if timed.began < load.began or timed.ended > load.ended:
            raise RunError("the busy load did not cover the quiet topic's measurement")
        if load.ended - load.began < self.seconds - FOLLOW_STEP_S:
            raise RunError("the load ended early; raise --disk-gib")
        if not self.row.scales or not self.changed:
            return self.figures(reports, meter, load.began)
        figures = self.figures(reports, meter, self.changed + FOLLOW_S_MAX)
        if self.changed < load.began + FOLLOW_WINDOW_S:
            raise RunError("the load started too late to be measured before the change")
        share = load.bytes_per_second(load.began, self.changed) / self.first_limits.bytes_per_second
        rate_min = FOLLOWED_FRACTION_MIN * share * self.limits.bytes_per_second
        follow_s = time_to_follow(load, self.changed, rate_min)
        return replace(figures, share_before_change=share, follow_s=follow_s)

    def figures(self, reports: list[Report], meter: Meter, began: float) -> Figures:
        """Describes the time from `began` to the end of the load."""
        load, timed = reports[0], reports[-1]
        rate = load.bytes_per_second(began, load.ended)
        first, last = meter.nearest(began), meter.nearest(load.ended)
        if first is last or not rate:
            raise RunError("nothing was acknowledged in the measured time; raise --seconds")
        offered_rate = (self.row.offered_share or 0) * self.limits.bytes_per_second
        cpu_s_per_gb = (last.cpu_s - first.cpu_s) / (last.at - first.at) / rate * 1e9
        invalid = {reason for it in reports for reason in it.json["invalid"]}
        if self.clock.is_slow:
            invalid = {it for it in invalid if not it.startswith(CPU_REASON)}
        elif last.compiler_s - first.compiler_s > COMPILER_CORES_MAX * (last.at - first.at):
            invalid.add(COLD_REASON)
        if any(it.discarded_read_count for group in last.counts for it in group):
            invalid.add("the broker read records that a fast drive does not keep")
        disks = [usage(first, last, it, rate, self.limits) for it in range(len(last.counts))]
        written = disks[0].bytes_per_acknowledged_byte
        can_lag = self.starts_unlimited or self.mode == "kill-safe"
        if can_lag and not offered_rate and written < WRITTEN_FRACTION_MIN:
            invalid.add(f"the disk wrote only {written:.0%} of the acknowledged bytes")
        return Figures(
            share=rate / self.limits.bytes_per_second,
            mb_per_s=rate / 1e6,
            keeps_up=rate >= OFFERED_RATE_FRACTION_MIN * offered_rate,
            p50_ms=timed.json["batch_us"]["p50"] / 1e3,
            p99_ms=timed.json["batch_us"]["p99"] / 1e3,
            disks=disks,
            steal_percent=load.json["cpu"]["steal_percent"],
            invalid=sorted(invalid),
            slow_factor=self.clock.factor,
            cpu_s_per_gb=None if self.clock.is_slow else cpu_s_per_gb,
        )
