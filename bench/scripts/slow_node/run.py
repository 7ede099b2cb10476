"""Measures one row of bench/slow-node on a started cluster."""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TextIO

from scripts.disks.processes import RunError, pause
from scripts.slow_node.clients import BYTES_PER_SECOND, RATES, RECORD_SIZE, Load
from scripts.slow_node.cluster import Cluster
from scripts.slow_node.figures import Outcome, Periods, client_figures
from scripts.slow_node.rows import REBUILD_DISK, Row

# The period "after" begins this long after the node has left the ISRs, or else after the fault.
SETTLE_S = 2
# How long the producers may flush before the fault ends.
FLUSH_S = 5
# Records that are due this shortly before the fault may wait for it, so they are not healthy.
IN_FLIGHT_S = 0.5
DEGRADATION_TIMEOUT_S = 30
COPY_TIMEOUT_S = 90


@dataclass(frozen=True)
class Schedule:
    warmup_s: float
    healthy_s: float
    fault_s: float
    # From a degradation until the second fault.
    degraded_s: float
    copy_size: int


@dataclass(frozen=True)
class Roles:
    slow: int
    # The target of a second fault.
    second: int
    # It stays healthy, and reports the partitions' states.
    observer: int
    controller: int


class Run:
    def __init__(self, cluster: Cluster, load: Load, roles: Roles, timeline: TextIO) -> None:
        self.cluster, self.load, self.roles, self.timeline = cluster, load, roles, timeline
        self.states: dict[Any, Any] = {}
        self.changed_at = 0.0
        # Since when no ISR holds the slow node.
        self.out_since: float | None = None

    def log(self, text: str) -> float:
        now = datetime.now(UTC)
        print(now.isoformat(timespec="milliseconds"), text, file=self.timeline, flush=True)
        return now.timestamp()

    def isr_count(self) -> int:
        return sum(self.roles.slow in it.isr for it in self.states.values())

    def observe(self) -> None:
        states = self.cluster.partitions(self.roles.observer)
        for (topic, index), it in states.items():
            if self.states.get((topic, index)) != it:
                self.changed_at = self.log(f"{topic}-{index}: leader {it.leader}, ISR {it.isr}")
        self.states = states
        self.out_since = None if self.isr_count() else self.out_since or time.time()

    def watch(self, seconds: float, until: Callable[[], bool] = lambda: False) -> bool:
        """Follows the partitions' states. Returns whether `until` has ended that."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            pause()
            self.load.check_running()
            self.observe()
            if until():
                return True
        return False

    def await_removal(self) -> None:
        if not self.watch(DEGRADATION_TIMEOUT_S, lambda: self.out_since is not None):
            raise RunError(f"an ISR still holds the node after {DEGRADATION_TIMEOUT_S} s")

    def rebuild(self, size: int, outcome: Outcome) -> float:
        """Starts the empty node, waits until it is in all ISRs, and returns when it started."""
        self.await_removal()
        size += sum(len(self.load.events(it)) for it in RATES) * RECORD_SIZE
        outcome.copy_s_min = size / (REBUILD_DISK.bytes_per_second - BYTES_PER_SECOND)
        began = self.log("the empty node starts")
        self.cluster.start(self.roles.slow)
        if self.watch(COPY_TIMEOUT_S, lambda: self.isr_count() == len(self.states)):
            outcome.copy_s = time.time() - began
        return began

    def measure(self, row: Row, schedule: Schedule, outcome: Outcome) -> None:
        self.load.await_start()
        self.watch(schedule.warmup_s)
        healthy_from = self.log(f"the healthy period begins: {self.roles}")
        self.watch(schedule.healthy_s)
        if self.isr_count() < len(self.states):
            raise RunError("the node has left an ISR before the fault")
        if self.cluster.active_controller() != self.roles.controller:
            raise RunError("the active controller has changed before the fault")
        faulted = gaps_from = self.log(row.text)
        row.fault(self.cluster, self.roles.slow)
        if row.is_rebuild:
            gaps_from = after_from = self.rebuild(schedule.copy_size, outcome)
        elif row.second_fault:
            self.await_removal()
            self.watch(schedule.degraded_s)
            outcome.out_of_isrs_s = self.out_since and self.out_since - faulted
            gaps_from = self.log("the second fault begins")
            row.second_fault(self.cluster, self.roles.second)
            self.log("the second node has exited")
            self.watch(schedule.fault_s)
            after_from = gaps_from + schedule.fault_s / 2
        else:
            self.watch(schedule.fault_s)
            outcome.out_of_isrs_s = self.out_since and self.out_since - faulted
            after_from = (self.out_since or faulted) + SETTLE_S
        ended = self.log("the producers flush")
        outcome.load_average = os.getloadavg()[0]
        self.load.stop_producing(FLUSH_S)
        self.cluster.faults.close()
        self.log("the fault has ended")
        outcome.has_moved = (
            self.changed_at > faulted or self.cluster.active_controller() != self.roles.controller
        )
        outcome.losses = self.load.verify(self.cluster[self.roles.observer].address)
        periods = Periods(healthy_from, faulted - IN_FLIGHT_S, gaps_from, after_from, ended)
        for name in self.load.clients:
            outcome.clients[name] = client_figures(self.load.events(name), periods)
