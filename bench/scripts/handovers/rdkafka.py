"""The librdkafka clients of bench/handovers, which describes their interface."""

import itertools
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from confluent_kafka import (  # type: ignore[import-not-found]
    Consumer,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)

INTERVAL_S = 0.2
BATCH_SIZE = 1000


@dataclass(frozen=True)
class Client:
    bootstrap: str
    role: str
    number: int
    partition_count: int

    @property
    def name(self) -> str:
        return f"librdkafka-{self.role}-{self.number}"

    def settings(self, more: dict[str, object]) -> dict[str, object]:
        return {"bootstrap.servers": self.bootstrap, "client.id": self.name, **more}

    def report(self, partitions: Iterable[int]) -> None:
        millis = time.time_ns() // 1_000_000
        lines = "".join(f"{self.role} {self.number} {it} {millis}\n" for it in partitions)
        os.write(sys.stdout.fileno(), lines.encode())

    def warn(self, problem: object) -> None:
        print(time.time(), self.name, problem, file=sys.stderr)


def produce(client: Client) -> None:
    def on_delivery(error: Any, message: Any) -> None:
        if error:
            raise KafkaException(error)
        client.report([message.partition()])

    producer = Producer(client.settings({"enable.idempotence": True, "on_delivery": on_delivery}))
    while True:
        for partition in range(client.partition_count):
            producer.produce("in", b"x", partition=partition)
        time.sleep(INTERVAL_S)
        producer.poll(0)


def transact(client: Client) -> None:
    group = Consumer(client.settings({"group.id": client.name})).consumer_group_metadata()
    producer = Producer(client.settings({"transactional.id": client.name}))
    producer.init_transactions()
    for offset in itertools.count():
        producer.begin_transaction()
        try:
            for partition in range(client.partition_count):
                producer.produce("out", b"x", partition=partition)
            producer.send_offsets_to_transaction([TopicPartition("in", 0, offset)], group)
            producer.commit_transaction()
            client.report(range(client.partition_count))
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            client.warn(failure)
            producer.abort_transaction()
        time.sleep(INTERVAL_S)


def consume(client: Client) -> None:
    """The role is the group's protocol."""
    settings = {"group.id": client.name, "group.protocol": client.role, "enable.auto.commit": False}
    consumer = Consumer(client.settings(settings))
    consumer.subscribe(["in"])
    while True:
        messages = consumer.consume(BATCH_SIZE, INTERVAL_S)
        if partitions := {it.partition() for it in messages if not it.error()}:
            try:
                consumer.commit(asynchronous=False)
                client.report(partitions)
            except KafkaException as failure:
                client.warn(failure)


def share(client: Client) -> None:
    consumer = ShareConsumer(client.settings({"group.id": client.name}))
    consumer.subscribe(["in"])
    while True:
        try:
            consumer.poll(INTERVAL_S)
            results = consumer.commit_sync()
            client.report(it.partition for it, failure in results.items() if not failure)
        except KafkaException as failure:
            client.warn(failure)


ROLES: dict[str, Callable[[Client], None]] = {
    "produce": produce, "transact": transact, "classic": consume, "consumer": consume,
    "share": share,
}


def run(client: Client) -> None:
    try:
        ROLES[client.role](client)
    except Exception:
        client.warn(traceback.format_exc())
        os._exit(1)


def main(bootstrap: str, client_count: str, partition_count: str, *roles: str) -> None:
    for role, number in itertools.product(roles, range(int(client_count))):
        client = Client(bootstrap, role, number, int(partition_count))
        threading.Thread(target=run, args=[client]).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
