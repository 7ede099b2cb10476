"""Kafka's TransactionalMessageCopier with random aborts, standalone and as a group member."""

import random

from driver.clients import TOOLS
from driver.cluster import TIMEOUT_S
from driver.nodes import Nodes
from driver.records import check_equal
from maven_apps import kills
from maven_apps.jvm import JavaProcess

MAIN = "org.apache.kafka.tools.TransactionalMessageCopier"
MODES = {"standalone": [], "member": ["--group-mode", "--use-group-metadata"]}
# A copier exits after the records that existed at its start.
RECORDS_PER_START = 100_000
TRANSACTION_SIZE, LAST_TRANSACTION_SIZE = 10, 5000
# A standalone copier fetches its offset before it fences its predecessor. If that one was killed
# with pending offsets, the copier waits for this timeout.
TRANSACTION_TIMEOUT_MS = 20_000


class Copiers(kills.Application):
    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self.sent = dict.fromkeys(MODES, 0)
        self.outputs = [(f"{mode}-out", 0) for mode in MODES]
        self.processes = [self.copier(mode) for mode in MODES]
        for mode in MODES:
            for topic in (f"{mode}-in", f"{mode}-out"):
                nodes.create_topic(topic, 1, {})
            self.send(mode)

    def copier(self, mode: str) -> JavaProcess:
        return JavaProcess(f"{TOOLS}/java/*", MAIN, self.nodes.directory / f"copier-{mode}", [
            "--broker-list", self.nodes.bootstrap, "--input-topic", f"{mode}-in",
            "--input-partition", 0, "--output-topic", f"{mode}-out", "--consumer-group", mode,
            "--transactional-id", mode, "--transaction-size", TRANSACTION_SIZE,
            "--transaction-timeout", TRANSACTION_TIMEOUT_MS, "--enable-random-aborts", *MODES[mode],
        ])

    def send(self, mode: str) -> None:
        for number in range(self.sent[mode], self.sent[mode] + RECORDS_PER_START):
            self.producer.produce(f"{mode}-in", str(number))
        self.sent[mode] += RECORDS_PER_START
        check_equal(self.producer.flush(TIMEOUT_S), 0, "undelivered records")

    def feed(self) -> None:
        for mode, copier in zip(MODES, self.processes, strict=True):
            if copier.process.poll() == 0:
                self.send(mode)
                copier.start()
            elif copier.process.returncode is not None:
                copier.check_alive()

    def finish(self) -> None:
        for copier in self.processes:
            copier.kill()
            copier.start("--transaction-size", str(LAST_TRANSACTION_SIZE))
        for copier in self.processes:
            check_equal(copier.process.wait(TIMEOUT_S), 0, f"exit code of {copier.log.stem}")

    def check_complete(self, output: kills.Output) -> None:
        for mode, partition in zip(MODES, self.outputs, strict=True):
            for number, entry in enumerate(output[partition]):
                if int(entry.value) != number:
                    raise RuntimeError(f"{partition} has {entry} instead of the value {number}")
            check_equal(len(output[partition]), self.sent[mode], f"records in {partition}")


def run(nodes: Nodes, rng: random.Random) -> None:
    kills.run(Copiers(nodes), rng)
