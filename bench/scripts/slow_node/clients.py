"""The load of bench/slow-node, and the check that none of it is lost.

The programs are java.java and rdkafka.py, with default settings. A producer
takes BOOTSTRAP TOPIC PARTITIONS RECORD_SIZE RATE, and flushes on SIGTERM. A record's value is its
label `TOPIC PARTITION NUMBER DUE`, padded with dots. Each program prints the label and the time
when a record is acknowledged, committed or consumed. Times are microseconds since the Unix epoch.
"""

import sys
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import KafkaError, Producer, TopicPartition  # type: ignore[import-not-found]
from driver.reader import by_assignment  # type: ignore[import-not-found]
from scripts.disks.clients import JAVA
from scripts.disks.processes import TIMEOUT_S, Process, RunError, pause

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PARTITION_COUNT = 6
RECORD_SIZE = 10_000
# Records per second. Each producer writes to the topic of its name.
RATES = {"librdkafka": 70, "java": 70, "transactional": 60}
BYTES_PER_SECOND = RECORD_SIZE * sum(RATES.values())
GROUP = "group"
FILL_RECORD_SIZE = 500_000
# Longer than a session of the group's member, and than librdkafka waits for a silent broker.
CONSUME_TIMEOUT_S = 70


class Event(NamedTuple):
    """Times are seconds since the Unix epoch."""

    topic: str
    partition: int
    number: int
    due: float
    done: float


class Load:
    def __init__(
        self, root: Path, bootstrap: str, group_id: str, transactional_id: str, stack: ExitStack
    ) -> None:
        def stream(topic: str) -> list[str]:
            return [bootstrap, topic, *map(str, (PARTITION_COUNT, RECORD_SIZE, RATES[topic]))]

        python = [sys.executable, f"{HERE}/rdkafka.py"]
        java = [*JAVA, "-cp", f"{ROOT}/target/compat/java/*", f"{HERE}/java.java"]
        commands = {
            "librdkafka": [*python, "produce", *stream("librdkafka")],
            "java": [*java, *stream("java")],
            "transactional": [*python, "transact", *stream("transactional"), transactional_id],
            GROUP: [*python, "consume", bootstrap, group_id, *RATES],
        }
        self.clients = {name: Process(root / name, it, stack) for name, it in commands.items()}
        self.producers = [self.clients[it] for it in RATES]

    def await_start(self) -> None:
        for name, client in self.clients.items():
            client.wait_for("start", partial(self.has_started, name))

    def has_started(self, client: str) -> bool:
        return self.clients[client].stdout.stat().st_size > 0

    def check_running(self) -> None:
        for client in self.clients.values():
            client.check_running()

    def events(self, client: str) -> list[Event]:
        # The last line may be incomplete.
        lines = self.clients[client].stdout.read_text().split("\n")[:-1]
        return [
            Event(topic, int(partition), int(number), int(due) / 1e6, int(done) / 1e6)
            for topic, partition, number, due, done in map(str.split, lines)
        ]

    def stop_producing(self, wait_s: float) -> None:
        """Waits for at most `wait_s` until the producers have flushed."""
        for producer in self.producers:
            producer.child.terminate()
        deadline = time.monotonic() + wait_s
        while time.monotonic() < deadline and not all(it.has_ended() for it in self.producers):
            pause()

    def verify(self, bootstrap: str) -> list[str]:
        """Returns how the topics and the group differ from the acknowledged records."""
        for producer in self.producers:
            producer.finish()
        acknowledged = sorted(it[:3] for name in RATES for it in self.events(name))
        deadline = time.monotonic() + CONSUME_TIMEOUT_S
        while True:
            self.clients[GROUP].check_running()
            # A group may get a record again after a rebalance.
            consumed = dict.fromkeys(it[:3] for it in self.events(GROUP))
            if consumed.keys() >= set(acknowledged) or time.monotonic() > deadline:
                break
            pause()
        return [
            *differences("the log", acknowledged, read_committed(bootstrap)),
            *differences("the group", acknowledged, consumed),
        ]


# A record's topic, partition and number.
Key = tuple[str, int, int]


def by_partition(keys: Iterable[Key]) -> dict[str, list[int]]:
    numbers = defaultdict(list)
    for topic, partition, number in keys:
        numbers[f"{topic}-{partition}"].append(number)
    return numbers


def differences(reader: str, acknowledged: Iterable[Key], read: Iterable[Key]) -> list[str]:
    wanted, found, problems = by_partition(acknowledged), by_partition(read), []
    for partition in sorted({*wanted, *found}):
        expected, numbers = wanted[partition], found[partition]
        if numbers != expected:
            problems.append(
                f"{reader} has {partition} with {len({*expected} - {*numbers})} records missing, "
                f"{len(numbers) - len({*numbers})} repeated and "
                f"{len({*numbers} - {*expected})} unacknowledged, "
                f"{'in' if numbers == sorted(numbers) else 'out of'} order"
            )
    return problems


def read_committed(bootstrap: str) -> list[Key]:
    consumer = by_assignment(bootstrap, {"enable.partition.eof": True})
    unfinished = {(topic, index) for topic in RATES for index in range(PARTITION_COUNT)}
    consumer.assign([TopicPartition(*it, 0) for it in unfinished])
    keys, deadline = [], time.monotonic() + TIMEOUT_S
    try:
        while unfinished and time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is None:
                continue
            if not message.error():
                number = int(message.value().split()[2])
                keys.append((message.topic(), message.partition(), number))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard((message.topic(), message.partition()))
            else:
                raise RunError(f"cannot read the records back: {message.error()}")
    finally:
        consumer.close()
    return keys


def fill(bootstrap: str, topic: str, size: int) -> None:
    errors = []
    producer = Producer({
        "bootstrap.servers": bootstrap, "enable.idempotence": True,
        "on_delivery": lambda error, _: errors.append(error),
    })
    for number in range(size // FILL_RECORD_SIZE):
        producer.produce(topic, bytes(FILL_RECORD_SIZE), partition=number % PARTITION_COUNT)
    if producer.flush(TIMEOUT_S) or any(errors):
        raise RunError(f"cannot fill {topic}: {next(filter(None, errors), 'timed out')}")
