"""The librdkafka clients of bench/slow-node. clients.py describes their interface."""

import signal
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer  # type: ignore[import-not-found]

TRANSACTION_INTERVAL_US = 100_000
POLL_TIMEOUT_S = 0.1
RETRY_COUNT_MAX = 10

stopping = threading.Event()


def now_us() -> int:
    return time.time_ns() // 1000


def report(label: str) -> None:
    sys.stdout.write(f"{label} {now_us()}\n")
    sys.stdout.flush()


def label_of(message: Any) -> str:
    return str(message.value().decode().rstrip("."))


@dataclass(frozen=True)
class Stream:
    topic: str
    partition_count: int
    record_size: int
    records_per_second: float

    def offset_us(self, number: int) -> int:
        return int(number * 1e6 / self.records_per_second)

    def send(self, producer: Any, number: int, due_us: int) -> str:
        partition = number % self.partition_count
        label = f"{self.topic} {partition} {number} {due_us}"
        producer.produce(self.topic, label.ljust(self.record_size, "."), partition=partition)
        return label


def produce(bootstrap: str, stream: Stream) -> None:
    def on_delivery(error: Any, message: Any) -> None:
        if error:
            sys.exit(f"{label_of(message)}: {error}")
        report(label_of(message))

    producer = Producer(
        {"bootstrap.servers": bootstrap, "enable.idempotence": True, "on_delivery": on_delivery}
    )
    producer.list_topics(stream.topic)
    started_us, number = now_us(), 0
    while not stopping.is_set():
        due_us = started_us + stream.offset_us(number)
        if due_us <= now_us():
            stream.send(producer, number, due_us)
            number += 1
        else:
            # A timeout below a millisecond would spin.
            producer.poll(max((due_us - now_us()) / 1e6, 0.001))
    producer.flush()


def retry(call: Callable[[], None]) -> None:
    for _ in range(RETRY_COUNT_MAX):
        try:
            return call()
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise
            print(failure, file=sys.stderr)
    sys.exit(f"{call} failed {RETRY_COUNT_MAX} times")


def transact(bootstrap: str, stream: Stream, transactional_id: str) -> None:
    """Commits at a fixed interval. A late transaction takes all records that are due."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id})
    retry(producer.init_transactions)
    producer.list_topics(stream.topic)
    started_us, committed_count = now_us(), 0

    def due_us(number: int) -> int:
        offset_us = stream.offset_us(number)
        return started_us + offset_us - offset_us % TRANSACTION_INTERVAL_US

    while not stopping.wait(max(due_us(committed_count) - now_us(), 0) / 1e6):
        producer.begin_transaction()
        labels: list[str] = []
        began_us, number = now_us(), committed_count
        while due_us(number) <= began_us:
            labels.append(stream.send(producer, number, due_us(number)))
            number += 1
        try:
            retry(producer.commit_transaction)
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            print(failure, file=sys.stderr)
            retry(producer.abort_transaction)
            continue
        committed_count = number
        for label in labels:
            report(label)


def consume(bootstrap: str, group: str, topics: list[str]) -> None:
    consumer = Consumer(
        {"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(topics)
    while not stopping.is_set():
        message = consumer.poll(POLL_TIMEOUT_S)
        if message is None:
            continue
        if message.error():
            print(message.error(), file=sys.stderr)
        else:
            report(label_of(message))


def main(role: str, bootstrap: str, *arguments: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    if role == "consume":
        consume(bootstrap, arguments[0], list(arguments[1:]))
        return
    topic, partition_count, record_size, rate = arguments[:4]
    stream = Stream(topic, int(partition_count), int(record_size), float(rate))
    if role == "transact":
        transact(bootstrap, stream, arguments[4])
    else:
        produce(bootstrap, stream)


if __name__ == "__main__":
    main(*sys.argv[1:])
