"""Runs transactional producers step by step. transaction/programs.py describes the operations."""

import json
import sys
from contextlib import closing
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)

Step = dict[str, Any]


class Program:
    def __init__(self, bootstrap: str) -> None:
        self.properties = {"bootstrap.servers": bootstrap}
        self.producers: dict[str, Producer] = {}
        self.consumers: dict[str, Consumer] = {}

    def consumer(self, more: dict[str, object]) -> Consumer:
        return Consumer(self.properties | more | {
            "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50,
        })

    def init(self, step: Step) -> None:
        name = step["producer"]
        self.producers[name] = Producer(self.properties | {
            "transactional.id": step["id"], "transaction.timeout.ms": step["timeout_ms"],
        })
        self.producers[name].init_transactions()
        # Otherwise the first send to a topic waits for the client's periodic metadata scan.
        self.producers[name].list_topics()
        if step["input"]:
            self.consumers[name] = self.consumer({"group.id": step["id"]})
            self.consumers[name].subscribe([step["input"]])

    def begin(self, step: Step) -> None:
        self.producers[step["producer"]].begin_transaction()

    def send(self, step: Step) -> None:
        producer, errors = self.producers[step["producer"]], []
        producer.produce(
            step["topic"], step["v"], partition=step["p"],
            on_delivery=lambda error, _: errors.append(error),
        )
        producer.flush()
        if errors[0]:
            raise KafkaException(errors[0])

    def consume(self, step: Step) -> Step:
        consumer = self.consumers[step["producer"]]
        message = consumer.poll()
        if message.error():
            raise KafkaException(message.error())
        offset = TopicPartition(message.topic(), message.partition(), message.offset() + 1)
        self.producers[step["producer"]].send_offsets_to_transaction(
            [offset], consumer.consumer_group_metadata()
        )
        return {"v": message.value().decode()}

    def commit(self, step: Step) -> None:
        self.producers[step["producer"]].commit_transaction()

    def abort(self, step: Step) -> None:
        self.producers[step["producer"]].abort_transaction()
        consumer = self.consumers.get(step["producer"])
        if consumer is not None:
            for offset in consumer.committed(consumer.assignment()):
                consumer.seek(offset)

    def read(self, step: Step) -> Step:
        properties = {
            "group.id": "reader", "isolation.level": step["isolation"],
            "enable.partition.eof": True,
        }
        records = []
        with closing(self.consumer(properties)) as consumer:
            consumer.assign([TopicPartition(step["topic"], step["p"], OFFSET_BEGINNING)])
            while not (message := consumer.poll()).error():
                records.append((message.offset(), message.value().decode()))
            if message.error().code() != KafkaError._PARTITION_EOF:
                raise KafkaException(message.error())
            return {"records": records, "end": message.offset()}


def main() -> None:
    program = Program(json.loads(sys.stdin.readline())["bootstrap"])
    for step in map(json.loads, sys.stdin):
        try:
            result = getattr(program, step["op"])(step) or {}
        except KafkaException as failure:
            result = {"error": str(failure)}
        # A fatal error that arrives during flush() is raised as the cause of a SystemError.
        except SystemError as failure:
            result = {"error": str(failure.__cause__)}
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
