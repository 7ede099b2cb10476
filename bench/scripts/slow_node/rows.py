"""The rows of bench/slow-node: a fault, and the target for it."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from scripts.emulated.disk import GP3, Limits
from scripts.slow_node.cluster import Cluster

# Applies a fault to a node.
Fault = Callable[[Cluster, int], None]

SLOW_DISK = replace(GP3, latency_s=0.3)
# With these disks, producers take a tenth of the bandwidth and a copy can take the rest.
REBUILD_DISK = replace(GP3, bytes_per_second=20e6)


@dataclass(frozen=True)
class Target:
    """Each limit on a gap or a latency applies to every client."""

    text: str
    gap_count_max: int | None = None
    gap_s_max: float | None = None
    # Relative to the healthy latency.
    p50_factor_max: float | None = None
    p99_factor_max: float | None = None
    out_of_isrs_s_max: float | None = None
    # Relative to the time that the disk needs, which no unpaced copy can beat.
    copy_factor_max: float | None = None
    may_move: bool = True


@dataclass(frozen=True)
class Row:
    text: str
    fault: Fault
    target: Target | None
    fault_s: float = 16
    is_on_controller: bool = False
    has_journal_disks: bool = False
    # The node restarts after the fault, and copies a large topic too.
    is_rebuild: bool = False
    # Follows once the first node is out of the ISRs.
    second_fault: Fault | None = None
    settings: dict[str, object] = field(default_factory=dict)
    topic_configs: dict[str, str] = field(default_factory=dict)

    def runs_on_kafka(self) -> bool:
        return not (self.has_journal_disks or self.is_rebuild or self.second_fault)


def slow_disk(limits: Limits) -> Fault:
    return lambda cluster, node: cluster.slow_down(cluster.disks[node], limits)


def slow_journal(cluster: Cluster, node: int) -> None:
    cluster.slow_down(cluster.journal_disks[node], SLOW_DISK)


def slow_everywhere(cluster: Cluster, _: int) -> None:
    for disk in cluster.disks.values():
        cluster.slow_down(disk, SLOW_DISK)


def one_gap(gap_s: float) -> Target:
    text = f"one gap of at most {gap_s} s, then at most twice the healthy p99"
    return Target(text, gap_count_max=1, gap_s_max=gap_s, p99_factor_max=2)


def second_failures() -> dict[str, Row]:
    faults: dict[str, tuple[str, Fault]] = {
        "stop": ("stopped", lambda cluster, node: cluster.stop(node)),
        "kill": ("killed", lambda cluster, node: cluster[node].kill()),
    }
    min_isr_1: dict[str, object] = {"min.insync.replicas": 1, "transaction.state.log.min.isr": 1}
    rows = {}
    for name, (verb, fault) in faults.items():
        text = f"a second node is {verb} while one is degraded by a disk of 300 ms"
        row = Row(text, slow_disk(SLOW_DISK), None, second_fault=fault)
        rows[f"second-{name}"] = row
        rows[f"second-{name}-min-isr-1"] = replace(
            row, text=f"{text}, with min ISR 1", settings=min_isr_1
        )
        rows[f"second-{name}-kill-safe"] = replace(
            row, text=f"{text}, with kill-safe topics", topic_configs={"flush.before.ack": "false"}
        )
    return rows


MOVED = Target("the cluster has moved everything within 15 s", out_of_isrs_s_max=15)
ROWS = {
    "disk-300ms": Row("one disk takes 300 ms", slow_disk(SLOW_DISK), one_gap(2)),
    "disk-1500ms": Row("one disk takes 1.5 s", slow_disk(replace(GP3, latency_s=1.5)), one_gap(2)),
    "disk-1mb": Row(
        "one disk transfers 1 MB/s", slow_disk(replace(GP3, bytes_per_second=1e6)), one_gap(2)
    ),
    "controller": Row(
        "the active controller's disk takes 300 ms", slow_disk(SLOW_DISK), one_gap(5),
        is_on_controller=True,
    ),
    "journal": Row(
        "one journal disk takes 300 ms", slow_journal, one_gap(2), has_journal_disks=True
    ),
    "stalls": Row(
        "one disk stalls for 3 s in every 10",
        lambda cluster, node: cluster.stall_periodically(cluster.disks[node]),
        Target("one gap", gap_count_max=1), fault_s=25,
    ),
    "link-5mbit": Row(
        "one link carries 5 Mbit/s", lambda cluster, node: cluster.limit_link(node, 5_000_000),
        MOVED, fault_s=22,
    ),
    "large-packets": Row(
        "packets above 1,500 bytes are dropped between one node and the others",
        Cluster.drop_large_packets, MOVED, fault_s=22,
    ),
    "rebuild": Row(
        "one node fills an empty disk, and all disks transfer 20 MB/s", Cluster.empty_disk,
        Target(
            "at most twice the healthy p50, and the copy takes at most twice its disk's time",
            p50_factor_max=2, copy_factor_max=2,
        ),
        is_rebuild=True,
    ),
    "all-slow": Row(
        "all disks take 300 ms", slow_everywhere, Target("nothing moves", may_move=False)
    ),
    **second_failures(),
}
