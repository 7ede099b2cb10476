"""A round applies a load, crashes nodes, restarts them and checks every replica."""

import contextlib
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

from driver.cluster import TIMEOUT_S, eventually
from driver.records import check, check_equal
from torn.client import Client
from torn.cluster import VolatileNodes
from torn.workloads import choose_workloads

POLL_INTERVAL_S = 0.01
# A scheduled power cut happens after this time even if its flush has not come.
CUT_WAIT_S = 1.5
# A startup flushes about this often.
STARTUP_FLUSH_COUNT = 60
# The load of a round, in segments of each topic. After a short one, the next check still reads
# what the last recovery wrote.
SHORT_LOAD, LONG_LOAD = (0.05, 0.3), (1, 3)
TRUNCATION = r" truncating partition="


class Rounds:
    def __init__(self, nodes: VolatileNodes, rng: random.Random) -> None:
        self.nodes = nodes
        self.node_ids = list(nodes.all)
        self.rng = rng
        workloads = choose_workloads(rng, len(self.node_ids))
        self.clients = [Client(nodes, each, rng.getrandbits(32)) for each in workloads]
        self.counts: Counter[str] = Counter()

    def prepare(self) -> None:
        """Fills each topic to its retention limit."""
        for client in self.clients:
            self.nodes.create_topic(client.workload.topic, 1, client.workload.configs())
        self.recover()
        with self.streaming(self.clients, 1.5):
            pass
        self.recover()

    def run(self, fault: str) -> None:
        getattr(self, fault.replace("-", "_"))()
        self.recover()

    def finish(self) -> None:
        """Checks the segments alone: a clean restart leaves no journal and no cached batch."""
        for node_id in self.node_ids:
            self.nodes.stop(node_id)
        self.recover()
        self.counts["follower truncations"] = len(self.nodes.logged(TRUNCATION))

    def recover(self) -> None:
        """Starts the nodes that are down, and checks every replica."""
        self.nodes.start(*(each for each in self.node_ids if not self.nodes[each].process))
        eventually(self.nodes.check_in_sync)
        self.find_ends()
        for client in self.clients:
            for node_id in self.node_ids:
                self.counts["batches compared"] += client.check_replica(node_id)
        # A cluster rebuilds a corrupt replica, which would hide it from the comparison.
        errors = self.nodes.logged(r" ERROR ")
        check(not errors, "\n".join(errors[:5]))

    def find_ends(self) -> None:
        for client in self.clients:
            client.find_end()

    @contextlib.contextmanager
    def streaming(self, clients: list[Client], segment_count: float) -> Iterator[None]:
        """Writes `segment_count` segments for each client on average, and goes on in the block."""
        def written() -> float:
            return sum(it.ledger.end_offset / it.workload.batches_per_segment for it in clients)

        target = written() + segment_count * len(clients)
        deadline = time.monotonic() + TIMEOUT_S
        stop = threading.Event()
        streams: dict[Client, Future[None]] = {}
        with ThreadPoolExecutor(len(clients)) as pool:
            try:
                while written() < target:
                    check(time.monotonic() < deadline, f"the load took over {TIMEOUT_S} s")
                    for client in clients:
                        if client in streams and streams[client].done():
                            streams.pop(client).result()
                            client.find_end()
                        if client not in streams:
                            leader = eventually(client.find_leader)
                            streams[client] = pool.submit(client.stream, leader, stop)
                    time.sleep(POLL_INTERVAL_S)
                yield
            finally:
                stop.set()
                for client in clients:
                    client.interrupt()
        for stream in streams.values():
            stream.result()

    def load(self) -> contextlib.AbstractContextManager[None]:
        # Segments use RWF_DSYNC only while no small batches arrive.
        large = [each for each in self.clients if each.workload.is_large]
        small = [each for each in self.clients if not each.workload.is_large]
        (clients,) = self.rng.choices((small, large, self.clients), (2, 1, 1))
        (length,) = self.rng.choices((SHORT_LOAD, LONG_LOAD), (1, 4))
        return self.streaming(clients, self.rng.uniform(*length))

    def kill_nodes(self, node_ids: list[int]) -> None:
        """Kills the nodes together. None may have exited by itself."""
        for node_id in node_ids:
            self.nodes[node_id].process.kill()
        for node_id in node_ids:
            node = self.nodes[node_id]
            check_equal(node.process.wait(), -signal.SIGKILL, f"exit code of node {node_id}")
            node.process = None

    def cut_power(self, node_ids: list[int], flush_count: int = 1, size_min: int = 0) -> None:
        """Cuts the power during a flush, when the most writes are at risk."""
        processes = {each: self.nodes[each].process for each in node_ids}
        for node_id, process in processes.items():
            first_to_fail = self.rng.choice(self.nodes.disks[node_id])
            first_to_fail.schedule_power_cut(process.pid, flush_count, size_min)
        deadline = time.monotonic() + CUT_WAIT_S
        while time.monotonic() < deadline and any(it.poll() is None for it in processes.values()):
            time.sleep(POLL_INTERVAL_S)
        for node_id, process in processes.items():
            self.counts["power cuts"] += 1
            self.counts["cuts in a flush"] += process.poll() is not None
            process.kill()
            for disk in self.nodes.disks[node_id]:
                disk.lose_power()
        self.kill_nodes(node_ids)

    def restore_power(self, node_ids: list[int]) -> None:
        for node_id in node_ids:
            for disk in self.nodes.disks[node_id]:
                disk.restart()
        for client in self.clients:
            client.ledger.may_lose_end = not client.survives_power_cuts

    def cut_under_load(self, node_ids: list[int]) -> None:
        with self.load():
            self.cut_power(node_ids, size_min=self.rng.choice((1, 64 << 10, 256 << 10)))
        self.restore_power(node_ids)

    def cut_during_startup(self, node_ids: list[int]) -> None:
        self.nodes.launch(*node_ids)
        self.cut_power(node_ids, flush_count=self.rng.randint(1, STARTUP_FLUSH_COUNT))
        self.restore_power(node_ids)

    # The faults, which the script's help describes.

    def kill_all(self) -> None:
        with self.load():
            self.kill_nodes(self.node_ids)

    def cut_all(self) -> None:
        self.cut_under_load(self.node_ids)

    def cut_recovery(self) -> None:
        self.rng.choice((self.kill_all, self.cut_all))()
        self.cut_during_startup(self.node_ids)

    def kill_one(self) -> None:
        with self.load():
            self.kill_nodes([self.rng.choice(self.node_ids)])
        self.find_ends()

    def cut_one(self) -> None:
        self.cut_under_load([self.rng.choice(self.node_ids)])
        self.find_ends()

    def diverge(self) -> None:
        with self.load():
            leaders = {client: eventually(client.find_leader) for client in self.clients}
            survivor = leaders[self.rng.choice(self.clients)].node.id
            others = [each for each in self.node_ids if each != survivor]
            self.kill_nodes(others)
        for client, leader in leaders.items():
            if leader.node.id == survivor:
                client.append_uncommitted(leader)
        self.kill_nodes([survivor])
        self.nodes.start(*others)
        self.find_ends()
        truncation_count = len(self.nodes.logged(TRUNCATION))
        self.nodes.launch(survivor)
        deadline = time.monotonic() + TIMEOUT_S
        while len(self.nodes.logged(TRUNCATION)) == truncation_count:
            check(time.monotonic() < deadline, f"node {survivor} did not truncate its logs")
            self.nodes.check_alive()
            time.sleep(POLL_INTERVAL_S)
        self.cut_power([survivor], flush_count=self.rng.randint(1, 10))
        self.restore_power([survivor])
