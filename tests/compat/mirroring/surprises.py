"""Changes on real Kafka that must stop a partition, and leave its copy as it is."""

import json
import shutil
from collections.abc import Callable

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.nodes import Nodes
from driver.records import check, check_equal
from mirroring.source import Source
from transaction.reading import read_all

NAME = "surprised"
# Each topic is named after a word in the reason of its stop.
DELETED, RECREATED, EXPIRED, TRUNCATED, FORMAT = (
    f"stop.{word}" for word in ("deleted", "recreated", "expired", "truncated", "format")
)


class Surprises:
    def __init__(self, source: Source, nodes: Nodes, ringlog: Callable[..., str]) -> None:
        self.source, self.nodes, self.ringlog = source, nodes, ringlog
        self.kafka = Connection(source.bootstrap)

    def create(self, topic: str, configs: dict[str, str] | None = None) -> None:
        new = NewTopic(topic, 1, replica_assignment=[[1]], config={
            "min.insync.replicas": "1", **(configs or {}),
        })
        eventually(lambda: self.kafka.admin.create_topics([new])[topic].result())
        self.write(topic, 3)

    def write(self, topic: str, count: int) -> None:
        producer, errors = self.kafka.producer({"enable.idempotence": False}), []
        for number in range(count):
            producer.produce(topic, str(number), on_delivery=lambda it, _: errors.append(it))
        producer.flush(TIMEOUT_S)
        check_equal(errors, [None] * count, f"the writes to {topic}")

    def wait_for(self, topics: list[str], holds: Callable[[dict], bool]) -> None:
        def all_hold() -> None:
            view = json.loads(self.ringlog("mirror", "status", "--json"))
            found = [each["topic"] for each in view["partitions"] if holds(each)]
            check(sorted(found) == sorted(topics), f"the mirror is {view}")

        eventually(all_hold)

    def run(self) -> None:
        topics = [DELETED, RECREATED, EXPIRED, TRUNCATED]
        for topic in topics:
            self.create(topic)
        self.ringlog("mirror", "create", NAME, "--from", self.source.bootstrap,
                     "--topics", r"stop\..*")
        self.wait_for(topics, lambda it: it["end_offset"] == 3)
        partitions = [(topic, 0) for topic in topics]
        before = read_all(self.source.bootstrap, partitions)
        self.ringlog("mirror", "pause", NAME)
        self.wait_for(topics, lambda it: it["state"] == "paused")

        self.write(EXPIRED, 3)
        deletions = self.kafka.admin.delete_records([TopicPartition(EXPIRED, 0, 5)])
        for result in (deletions | self.kafka.admin.delete_topics([DELETED, RECREATED])).values():
            result.result()
        self.create(RECREATED)
        if self.source.zookeeper:
            self.create(FORMAT, {"message.format.version": "0.10.2"})
            topics.append(FORMAT)
        broker = self.source.nodes[0]
        broker.process.terminate()
        broker.process.wait(TIMEOUT_S)
        shutil.rmtree(broker.partition_directory((TRUNCATED, 0)))
        self.source.launch(broker)
        self.write(TRUNCATED, 5)

        self.ringlog("mirror", "resume", NAME)
        self.wait_for(
            topics, lambda it: it["state"] == "stopped" and it["topic"][5:] in it["reason"]
        )
        check_equal(read_all(self.nodes.bootstrap, partitions), before, "the stopped copies")
        print("these copies stopped and kept their records:", *topics)
