"""Changes on real Kafka that must stop a partition or hold a promotion, and lose nothing."""

import json
import shutil
import subprocess
from collections.abc import Callable

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.nodes import Node, Nodes
from driver.records import check, check_equal
from mirroring.source import Source
from transaction.reading import read_all

NAME, HELD = "surprised", "held"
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

    def write(self, topic: str, count: int, acks: int = -1) -> None:
        producer, errors = self.kafka.producer({"enable.idempotence": False, "acks": acks}), []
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

    def stop_broker(self, index: int) -> Node:
        broker = self.source.nodes[index]
        broker.terminate(TIMEOUT_S)
        return broker

    def hold_the_high_watermark(self) -> None:
        """Below min.insync.replicas, Kafka acknowledges acks=1 but hides the records."""
        new = NewTopic(HELD, 1, replica_assignment=[[1, 2]])
        self.kafka.admin.create_topics([new])[HELD].result()
        self.write(HELD, 3)
        self.ringlog("mirror", "create", HELD, "--from", self.source.bootstrap, "--topics", HELD)
        follower = self.stop_broker(1)
        self.write(HELD, 2, acks=1)
        promote = ("mirror", "promote", HELD, "--quiet-ms", "500")
        command = ["timeout", str(TIMEOUT_S), self.nodes.binary, *promote]
        command += ["-b", self.nodes.bootstrap]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as running:
            has_waited = any("at 5 at the source" in line for line in running.stderr)
            running.terminate()
        check(has_waited, f"the promotion did not wait, and exited with {running.returncode}")
        self.source.launch(follower)
        self.ringlog(*promote)
        check_equal(len(read_all(self.nodes.bootstrap, [(HELD, 0)])[HELD, 0]), 5, "the records")
        self.ringlog("mirror", "delete", HELD)
        print("the promotion waited for records above the source's high watermark")

    def run(self) -> None:
        if len(self.source.nodes) > 1:
            self.hold_the_high_watermark()
        topics = [DELETED, RECREATED, EXPIRED, TRUNCATED]
        for topic in topics:
            self.create(topic)
        self.ringlog("mirror", "create", NAME, "--from", self.source.bootstrap,
                     "--topics", r"stop\..*")
        self.wait_for(topics, lambda it: it["end_offset"] == 3 and it["state"] == "copying")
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
        broker = self.stop_broker(0)
        shutil.rmtree(broker.partition_directory((TRUNCATED, 0)))
        self.source.launch(broker)
        self.write(TRUNCATED, 5)

        self.ringlog("mirror", "resume", NAME)
        self.wait_for(
            topics, lambda it: it["state"] == "stopped" and it["topic"][5:] in it["reason"]
        )
        check_equal(read_all(self.nodes.bootstrap, partitions), before, "the stopped copies")
        print("these copies stopped and kept their records:", *topics)
