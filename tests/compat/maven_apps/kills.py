"""Kills the brokers and processes under a transactional application, and watches its output."""

import random
import time
from abc import ABC, abstractmethod
from contextlib import closing

from driver.cluster import Connection, eventually
from driver.groups import Partition
from driver.nodes import NODE_IDS, Nodes
from driver.records import check, check_equal
from maven_apps.jvm import JavaProcess
from transaction.reading import COMMITTED, UNCOMMITTED, Entry, Reader, read_all

Output = dict[Partition, list[Entry]]


class Application(ABC):
    """Processes that turn input into output with transactions."""

    processes: list[JavaProcess]
    outputs: list[Partition]

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.producer = Connection(nodes.bootstrap).producer()

    @abstractmethod
    def feed(self) -> None:
        """Makes sure that the processes are running and have work. Called several times per s."""

    @abstractmethod
    def finish(self) -> None:
        """Lets the processes complete all input."""

    @abstractmethod
    def check_complete(self, output: Output) -> None:
        """Raises Mismatch unless `output` is the exact result of all input."""


def count(output: Output) -> int:
    return sum(map(len, output.values()))


class Kills:
    def __init__(self, application: Application, reader: Reader, rng: random.Random) -> None:
        self.application = application
        self.nodes = application.nodes
        self.reader = reader
        self.rng = rng

    def wait_for_commits(self) -> None:
        """Waits until every output partition has a committed record that is written from now on."""
        outputs = self.application.outputs
        ends = eventually(lambda: {each: self.nodes.high_watermark(each) for each in outputs})

        def check_passed() -> None:
            self.nodes.check_alive()
            self.application.feed()
            self.reader.poll()
            for partition, end in ends.items():
                last = self.reader.entries[partition][-1:]
                check(last and last[0].offset >= end, f"no commit in {partition} from {end} on")

        eventually(check_passed)

    def round(self, node_ids: list[int], process: JavaProcess | None) -> None:
        start = time.monotonic()
        self.application.feed()
        # Varies the stage of the transaction at which the kill arrives.
        time.sleep(self.rng.uniform(0, 0.2))
        if process:
            process.kill()
        for node_id in node_ids:
            self.nodes[node_id].kill()
        if process:
            process.start()
        if len(node_ids) < len(NODE_IDS):
            self.wait_for_commits()
        self.nodes.start(*node_ids)
        eventually(self.nodes.check_in_sync)
        self.wait_for_commits()
        killed = f"nodes {node_ids}" + (f" and {process.log.stem}" if process else "")
        print(f"{time.monotonic() - start:5.1f} s  commits resumed after killing {killed}")

    def run(self) -> None:
        """Kills each node, two of them together with a process, and then all nodes."""
        self.wait_for_commits()
        victims = self.rng.sample([*self.application.processes, None], len(NODE_IDS))
        for node_id, process in zip(self.rng.sample(NODE_IDS, len(NODE_IDS)), victims, strict=True):
            self.round([node_id], process)
        self.round(list(NODE_IDS), None)


def run(application: Application, rng: random.Random) -> None:
    """Checks the output as a consumer saw it during the kills, and as it is stored after them."""
    address, outputs = application.nodes.bootstrap, application.outputs
    with closing(Reader(address, outputs, COMMITTED)) as reader:

        def check_complete() -> None:
            reader.poll()
            application.check_complete(reader.entries)

        try:
            for process in application.processes:
                process.start()
            Kills(application, reader, rng).run()
            application.finish()
            eventually(check_complete)
        finally:
            for process in application.processes:
                process.kill()
    check_equal(read_all(address, outputs), reader.entries, "a second reading of the output")
    committed = count(reader.entries)
    aborted = count(read_all(address, outputs, UNCOMMITTED)) - committed
    print(f"the output is exact: {committed} committed records, beside {aborted} aborted ones")
