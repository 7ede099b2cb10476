"""The faults of tests/compat/cluster_rounds. Each round begins and ends with a full ISR."""

import itertools
import random
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

from driver.cluster import eventually
from driver.network import CLIENTS
from driver.nodes import NODE_IDS, Nodes
from driver.records import check, check_equal
from replication import checker
from replication.ledger import Ledger, committed
from replication.load import PARTITION_COUNT, TOPIC, Load, now_ms

QUORUM_LEADER, PARTITION_LEADER = "quorum leader", "partition leader"
PROCESS_FAULTS = ("kill", "pause", "kill-all", "bounce")
NETWORK_FAULTS = ("isolate", "split")
FAULTS = (*PROCESS_FAULTS, *NETWORK_FAULTS)


def schedule(faults: list[str], rng: random.Random) -> Iterator[tuple[str, str]]:
    """Yields every fault once per pass, in random order. Each fault alternates its target."""
    targets = (QUORUM_LEADER, PARTITION_LEADER)
    faults = rng.sample(faults, len(faults))
    for turn in itertools.count():
        rounds = [(fault, targets[(turn + at) % 2]) for at, fault in enumerate(faults)]
        yield from rng.sample(rounds, len(rounds))


class Rounds:
    def __init__(self, nodes: Nodes, load: Load, rng: random.Random) -> None:
        self.nodes = nodes
        self.load = load
        self.rng = rng
        self.ledger = Ledger(nodes)
        # For each kill -9 of one node, how long each producer's writes paused, in seconds.
        self.kill_pauses: list[dict[str, float]] = []

    def ends(self) -> list[int]:
        partitions = [(TOPIC, index) for index in range(PARTITION_COUNT)]
        return eventually(lambda: [self.nodes.high_watermark(each) for each in partitions])

    def wait_for_writes(self) -> None:
        since_ms = now_ms()
        eventually(lambda: self.load.check_writes(since_ms))

    def settle(self) -> None:
        """Waits until the ISR is full and all clients make progress, and checks the commits."""
        eventually(self.nodes.check_in_sync)
        self.wait_for_writes()
        self.ledger.advance()
        ends = self.ends()
        eventually(lambda: self.load.check_commits(ends))

    def pauses(self, since_ms: int) -> dict[str, float]:
        return {each.name: each.longest_wait_s(since_ms) for each in self.load.producers}

    def choose(self, target: str) -> int:
        """Returns the quorum leader, or else a partition leader, preferably on another node."""
        quorum_leader = eventually(self.nodes.quorum_leader)
        draw = self.rng.random()
        if target == QUORUM_LEADER:
            return quorum_leader
        states = self.nodes.partitions()
        leaders = {states[TOPIC, index].leader for index in range(PARTITION_COUNT)}
        candidates = sorted(leaders & set(NODE_IDS) - {quorum_leader}) or [quorum_leader]
        return candidates[int(draw * len(candidates))]

    def run(self, fault: str, target: str) -> tuple[str, dict[str, float]]:
        """Runs one round. Returns its description and how long each producer's writes paused."""
        # Leadership stays where the previous fault moved it, and would end up on one node.
        eventually(self.elect_preferred_leaders)
        self.wait_for_writes()
        victim = self.choose(target)
        time.sleep(self.rng.uniform(0, 0.3))
        since_ms = now_ms()
        getattr(self, fault.replace("-", "_"))(victim)
        self.settle()
        return f"{fault}, node {victim} ({target})", self.pauses(since_ms)

    def elect_preferred_leaders(self) -> None:
        states = self.nodes.partitions()
        moved = [each for each, state in states.items() if state.leader != state.replicas[0]]
        if moved:
            self.nodes.call("ElectLeaders", 1, {"ElectionType": 0, "TopicPartitions": None})
        check(not moved, f"not on their preferred leaders: {moved}")

    def fail_over(self, victim: int) -> None:
        """Waits until the other nodes have replaced the victim, and commits offsets on them."""
        def is_replaced() -> None:
            for node_id in self.nodes.reachable():
                for partition, state in self.nodes.partitions(node_id).items():
                    has_moved = victim not in state.isr and state.leader in state.isr
                    check(has_moved, f"node {node_id} reports {partition} as {state}")

        eventually(is_replaced)
        self.ledger.advance()

    @contextmanager
    def silent(self, victim: int) -> Iterator[None]:
        self.nodes.silent.add(victim)
        yield
        self.nodes.silent.remove(victim)

    def kill(self, victim: int) -> None:
        """Kills a node, which stays down until writes resume."""
        since_ms = now_ms()
        self.nodes[victim].kill()
        self.fail_over(victim)
        self.wait_for_writes()
        self.kill_pauses.append(self.pauses(since_ms))
        self.nodes.start(victim)

    def bounce(self, victim: int) -> None:
        """Kills a node and restarts it at once, while the others are still reacting."""
        self.nodes[victim].kill()
        self.nodes.start(victim)

    def kill_all(self, victim: int) -> None:
        """Kills all nodes, the victim first, either together or while the ISR shrinks."""
        gap_s = self.rng.choice((0, self.rng.uniform(0, 1)))
        for node_id in (victim, *self.rng.sample(NODE_IDS, len(NODE_IDS))):
            if self.nodes[node_id].process:
                self.nodes[node_id].kill()
                time.sleep(gap_s)
        self.nodes.start(*NODE_IDS)

    def pause(self, victim: int) -> None:
        """Stops a node with SIGSTOP until writes resume. It then continues with stale state."""
        self.nodes[victim].process.send_signal(signal.SIGSTOP)
        with self.silent(victim):
            self.fail_over(victim)
            self.wait_for_writes()
        self.nodes[victim].process.send_signal(signal.SIGCONT)

    def isolate(self, victim: int) -> None:
        """Cuts a node off from the other nodes and the clients until writes resume."""
        self.nodes.network.cut(victim, {*NODE_IDS, CLIENTS} - {victim})
        with self.silent(victim):
            self.fail_over(victim)
            self.wait_for_writes()
        self.nodes.network.heal()

    def split(self, victim: int) -> None:
        """Cuts a node off from the other nodes only, so it takes writes that it must truncate.

        Writes need not resume before the network heals: clients may keep its stale metadata.
        """
        self.nodes.network.cut(victim, set(NODE_IDS) - {victim})
        with self.silent(victim):
            self.fail_over(victim)
            time.sleep(self.rng.uniform(0, 2))
        self.nodes.network.heal()

    def restart_each(self, count: int = len(NODE_IDS)) -> dict[str, float]:
        """Restarts `count` nodes in turn, which upgrades them if they run an earlier release.

        Returns the longest pause of each producer's writes.
        """
        since_ms = now_ms()
        for node_id in self.rng.sample(NODE_IDS, count):
            self.nodes.stop(node_id)
            self.nodes.earlier.pop(node_id, None)
            self.wait_for_writes()
            self.nodes.start(node_id)
            eventually(self.nodes.check_in_sync)
        self.settle()
        return self.pauses(since_ms)

    def verify(self) -> None:
        """Stops the producers, and checks the log, the groups and the replicas."""
        nodes, load = self.nodes, self.load
        load.flush()
        ends = self.ends()
        log = checker.read_log(nodes, ends)
        for producer in load.producers:
            checker.check_producer(log, producer.name, producer.acks)
        eventually(lambda: load.check_commits(ends))
        offsets = {(TOPIC, index): end for index, end in enumerate(ends)}
        for consumer in load.consumers:
            checker.check_consumer(log, consumer.group, consumer.records)
            check_equal(committed(nodes, consumer.group), offsets, consumer.group)
        eventually(nodes.check_in_sync)
        batches = sum(checker.check_replicas(nodes, partition) for partition in nodes.partitions())
        print(f"{sum(ends)} records were stored once, in order, and consumed by every group")
        print(f"{batches} batches are identical on all replicas")
