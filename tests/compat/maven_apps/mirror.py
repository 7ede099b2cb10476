"""MirrorMaker 2 migrates a Kafka node to three nodes, with the steps of docs/migration.md."""

import random
import re
import time
from contextlib import closing

from confluent_kafka import Consumer, Message
from confluent_kafka.admin import ConfigResource

from driver.broker import ROOT, free_port
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.groups import Partition
from driver.kafka import OneKafka
from driver.nodes import Nodes
from driver.records import check, check_equal
from maven_apps.jvm import Jvm
from replication import ledger
from transaction.reading import read_all

TOPICS = {
    "orders": (3, {"retention.ms": "86400000"}),
    "customers": (2, {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}),
}
PARTITIONS = [(topic, index) for topic, (count, _) in TOPICS.items() for index in range(count)]
RECORDS_PER_WRITE = 200
START_MS = int(time.time() - 60) * 1000
CURRENT, BEHIND = "current", "behind"
SOURCE_SETTINGS = ("offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")


def documented_properties() -> dict[str, str]:
    page = (ROOT / "docs" / "migration.md").read_text()
    (block,) = re.findall(r"(?s)```properties\n(.*?)```", page.partition("## MirrorMaker 2")[2])
    return dict(line.split("=", 1) for line in block.splitlines() if re.match(r"\w", line))


def content(message: Message) -> tuple[object, ...]:
    return message.key(), message.value(), message.headers(), message.timestamp()[1]


class Migration:
    def __init__(self, source: str, nodes: Nodes) -> None:
        self.nodes = nodes
        self.source, self.target = Connection(source), Connection(nodes.bootstrap)
        for topic, (count, configs) in TOPICS.items():
            self.source.create_topic(topic, count, configs)
        self.producer = self.source.producer({"transactional.id": "source"})
        self.producer.init_transactions(TIMEOUT_S)
        self.written: dict[Partition, list[tuple[object, ...]]] = {each: [] for each in PARTITIONS}
        self.mirror = Jvm(
            "org.apache.kafka.connect.mirror.MirrorMaker", nodes.directory / "mirror-maker",
            documented_properties() | {
                "kafka.bootstrap.servers": source, "ringlog.bootstrap.servers": nodes.bootstrap,
                "listeners": f"http://127.0.0.1:{free_port()}",
            },
        )

    def record(self, partition: Partition) -> dict[str, object]:
        """Returns the arguments that produce the partition's next record, and notes it."""
        number = len(self.written[partition])
        fields = {
            "key": b"key-%d" % number, "value": f"{partition} {number}".encode(),
            "headers": [("number", b"%d" % number)], "timestamp": START_MS + number,
        }
        self.written[partition].append(tuple(fields.values()))
        return fields | {"topic": partition[0], "partition": partition[1]}

    def write(self) -> None:
        """Aborts a transaction on Kafka and commits one, so the copy has different offsets."""
        self.producer.begin_transaction()
        for topic, index in PARTITIONS:
            self.producer.produce(topic, b"aborted", b"key", index)
        self.producer.flush(TIMEOUT_S)
        self.producer.abort_transaction(TIMEOUT_S)
        self.producer.begin_transaction()
        for partition in PARTITIONS * RECORDS_PER_WRITE:
            self.producer.produce(**self.record(partition))
        self.producer.commit_transaction(TIMEOUT_S)

    def check_copied(self) -> None:
        self.mirror.check_alive()
        check(self.nodes.partitions().keys() >= set(PARTITIONS), "the topics are not created")
        for partition, entries in read_all(self.nodes.bootstrap, PARTITIONS).items():
            expected = [fields[:2] for fields in self.written[partition]]
            check_equal([entry[1:] for entry in entries], expected, f"the copy of {partition}")

    def check_topics(self) -> None:
        copied = {each for each in self.nodes.partitions() if each[0] in TOPICS}
        check_equal(copied, set(PARTITIONS), "partitions")
        for topic, (_, configs) in TOPICS.items():
            resource = ConfigResource("topic", topic)
            found = self.target.admin.describe_configs([resource])[resource].result()
            check_equal({key: found[key].value for key in configs}, configs, f"configs of {topic}")

    def commit_on_source(self, group: str) -> int:
        """Commits the position after the last record. Returns the records per partition."""
        stored: dict[Partition, list] = {}

        def read() -> None:
            stored.update(read_all(self.source.address, PARTITIONS))
            for partition, entries in stored.items():
                check_equal(len(entries), len(self.written[partition]), f"records in {partition}")

        eventually(read)
        self.source.commit(group, {each: found[-1].offset + 1 for each, found in stored.items()})
        return len(stored[PARTITIONS[0]])

    def check_translated(self) -> None:
        copy = read_all(self.nodes.bootstrap, PARTITIONS)
        ends = {partition: entries[-1].offset + 1 for partition, entries in copy.items()}
        check_equal(ledger.committed(self.nodes, CURRENT), ends, f"offsets of {CURRENT}")
        check_equal(ledger.committed(self.nodes, BEHIND).keys(), ends.keys(), BEHIND)

    def resume(self, group: str) -> dict[Partition, list[tuple[object, ...]]]:
        """Consumes on the target, from the group's offsets to each partition's last record."""
        found: dict[Partition, list[tuple[object, ...]]] = {each: [] for each in PARTITIONS}
        properties = {"group.id": group, "auto.offset.reset": "error"}
        with closing(Consumer(self.target.properties | properties)) as consumer:
            consumer.subscribe(list(TOPICS))
            while any(found[each][-1:] != self.written[each][-1:] for each in PARTITIONS):
                message = consumer.poll(TIMEOUT_S)
                check(message is not None, f"{group} received no further record")
                check(not message.error(), f"{group} failed: {message.error()}")
                found[message.topic(), message.partition()].append(content(message))
        return found

    def run(self) -> None:
        self.write()
        self.mirror.start()
        eventually(self.check_copied)
        self.check_topics()
        print("the topics, their settings and the existing records are copied")
        self.write()
        self.mirror.kill()
        self.mirror.start()
        self.write()
        positions = {BEHIND: self.commit_on_source(BEHIND)}
        self.write()
        positions[CURRENT] = self.commit_on_source(CURRENT)
        eventually(self.check_copied)
        print("new records are copied exactly once, across a kill of MirrorMaker")
        eventually(self.check_translated)
        self.mirror.stop()
        on_source = self.source.admin.list_topics(timeout=TIMEOUT_S).topics
        check_equal({each for each in on_source if each[:2] != "__"}, set(TOPICS), "Kafka's topics")
        producer = self.target.producer()
        for partition in PARTITIONS:
            producer.produce(**self.record(partition))
        check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")
        for group, position in positions.items():
            for partition, found in self.resume(group).items():
                start = len(self.written[partition]) - len(found)
                is_right = start == position if group == CURRENT else start <= position
                check(is_right, f"{group} left {partition} at {position} and resumed at {start}")
                check_equal(found, self.written[partition][start:], f"{group} in {partition}")
        print("both groups resumed on the target and skipped nothing")


def run(nodes: Nodes, _rng: random.Random) -> None:
    source = OneKafka(SOURCE_SETTINGS)
    try:
        source.start()
        migration = Migration(source.address, nodes)
        try:
            migration.run()
        finally:
            migration.mirror.kill()
    finally:
        source.stop()
