"""A Kafka Streams word count with a repartition topic, a RocksDB store and a changelog."""

import random
import re
import shutil
from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from driver import wire
from driver.cluster import TIMEOUT_S, Cluster, eventually
from driver.records import check, check_equal
from maven_apps.jvm import STREAMS_JARS, Jvm

APPLICATION = "word-count"
CHANGELOG = f"{APPLICATION}-counts-changelog"
REPARTITION = f"{APPLICATION}-words-repartition"
PARTITION_COUNT = 4
WORDS = [f"word-{number}" for number in range(200)]
WORDS_PER_LINE = 5


class WordCount:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        for topic in ("lines", "counts"):
            cluster.create_topic(topic, PARTITION_COUNT)
        self.producer = cluster.producer()
        self.consumer = Consumer(
            cluster.properties | {"group.id": "counts-reader", "enable.auto.commit": False}
        )
        self.consumer.assign(
            [TopicPartition("counts", index, OFFSET_BEGINNING) for index in range(PARTITION_COUNT)]
        )
        self.random = random.Random(1)
        self.expected: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()
        self.state = cluster.directory / "streams-state"
        self.instances = [self.instance(name) for name in ("first", "second", "restored")]

    def instance(self, name: str) -> Jvm:
        return Jvm("WordCount", self.cluster.directory / f"streams-{name}", {
            "application.id": APPLICATION, "bootstrap.servers": self.cluster.address,
            "state.dir": self.state / name, "commit.interval.ms": 500,
            "repartition.purge.interval.ms": 500, "statestore.cache.max.bytes": 0,
            "session.timeout.ms": 10_000, "heartbeat.interval.ms": 1000,
        }, STREAMS_JARS)

    def count(self, line_count: int) -> None:
        """Sends lines, and waits for the exact counts and for the commit of all input."""
        for number in range(line_count):
            words = self.random.choices(WORDS, k=WORDS_PER_LINE)
            self.expected.update(words)
            self.producer.produce("lines", " ".join(words), partition=number % PARTITION_COUNT)
        check_equal(self.producer.flush(TIMEOUT_S), 0, "undelivered records")
        eventually(self.check_counts)
        total = self.expected.total()
        eventually(lambda: check_equal(
            sum(self.cluster.committed(APPLICATION).values()), total + total // WORDS_PER_LINE,
            "sum of the committed offsets",
        ))

    def check_counts(self) -> None:
        for message in self.consumer.consume(100_000, 0.2):
            if not message.error():
                self.counts[message.key().decode()] = int(message.value())
        wrong = {w: (self.counts[w], n) for w, n in self.expected.items() if self.counts[w] != n}
        check_equal(wrong, {}, "wrong counts, with the expected ones")

    def check_shared(self) -> None:
        described = self.cluster.describe(APPLICATION)
        sizes = [len(partitions) for _, partitions in described.assignment]
        check_equal((described.state, sizes), ("Stable", [PARTITION_COUNT] * 2), "assignment")

    def check_cleaned(self) -> None:
        """Checks that the changelog is compacted and the repartition topic is purged."""
        stored = sum(
            batch.record_count for index in range(PARTITION_COUNT)
            for batch in wire.batches(self.cluster.address, CHANGELOG, index)
        )
        check(stored < self.expected.total() / 2, f"the changelog has {stored} records")
        for index in range(PARTITION_COUNT):
            partition = TopicPartition(REPARTITION, index)
            start, _ = self.consumer.get_watermark_offsets(partition, TIMEOUT_S)
            check(start > 0, f"{REPARTITION}-{index} is not purged")

    def run(self) -> None:
        first, second, restored = self.instances
        first.start()
        self.count(2000)
        second.start()
        eventually(self.check_shared)
        self.count(200)
        eventually(self.check_cleaned)
        print("streams: two instances have counted, and the changelog is compacted", flush=True)
        first.stop()
        second.kill()
        shutil.rmtree(self.state)
        update_count = self.expected.total()
        self.cluster.kill_and_restart()
        restored.start()
        self.count(1000)
        found = re.findall(r"(?m)^restored (\d+) records", restored.log.read_text())
        restored_count = sum(map(int, found))
        check(len(WORDS) <= restored_count < update_count / 2, f"restored {found}")
        print(f"streams: restored {update_count} updates from {restored_count} records", flush=True)
        self.cluster.kill_and_restart()
        self.count(200)
        print("streams: the counts are exact after a broker kill", flush=True)


def run(cluster: Cluster) -> None:
    job = WordCount(cluster)
    try:
        job.run()
    finally:
        for instance in job.instances:
            instance.kill()
        job.consumer.close()
