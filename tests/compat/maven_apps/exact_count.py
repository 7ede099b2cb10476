"""The Kafka Streams word count with exactly_once_v2, on two instances."""

import random
from collections import Counter, defaultdict

from driver.cluster import TIMEOUT_S, eventually
from driver.nodes import NODE_IDS, Nodes
from driver.records import check_equal
from maven_apps import kills
from maven_apps.jvm import STREAMS_JARS, Jvm
from maven_apps.streams import APPLICATION, PARTITION_COUNT, WORDS, WORDS_PER_LINE
from replication import ledger

LINES_PER_FEED = 20


class ExactCount(kills.Application):
    def __init__(self, nodes: Nodes, rng: random.Random) -> None:
        super().__init__(nodes)
        for topic in ("lines", "counts"):
            nodes.create_topic(topic, PARTITION_COUNT, {})
        self.rng = rng
        self.expected: Counter[str] = Counter()
        self.outputs = [("counts", index) for index in range(PARTITION_COUNT)]
        self.processes = [self.instance(name) for name in ("first", "second")]

    def group_properties(self) -> dict[str, object]:
        return {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}

    def instance(self, name: str) -> Jvm:
        stem = self.nodes.directory / f"streams-{name}"
        return Jvm("WordCount", stem, {
            "application.id": APPLICATION, "bootstrap.servers": self.nodes.bootstrap,
            "processing.guarantee": "exactly_once_v2", "replication.factor": len(NODE_IDS),
            "state.dir": stem, "repartition.purge.interval.ms": 500,
            # Without a cache, every update of a count is an output record.
            "statestore.cache.max.bytes": 0,
            **self.group_properties(),
        }, STREAMS_JARS)

    def feed(self) -> None:
        for process in self.processes:
            process.check_alive()
        for number in range(LINES_PER_FEED):
            words = self.rng.choices(WORDS, k=WORDS_PER_LINE)
            self.expected.update(words)
            self.producer.produce("lines", " ".join(words), partition=number % PARTITION_COUNT)
        self.producer.poll(0)

    def finish(self) -> None:
        check_equal(self.producer.flush(TIMEOUT_S), 0, "undelivered records")

        def check_committed() -> None:
            offsets = ledger.committed(self.nodes, APPLICATION)
            line_count = sum(offset for (topic, _), offset in offsets.items() if topic == "lines")
            check_equal(line_count * WORDS_PER_LINE, self.expected.total(), "committed words")

        eventually(check_committed)

    def check_complete(self, output: kills.Output) -> None:
        """A word that occurs n times must have the counts 1 to n, each once and in order."""
        counts: dict[str, list[int]] = defaultdict(list)
        for entries in output.values():
            for entry in entries:
                counts[entry.key.decode()].append(int(entry.value))
        for word in counts.keys() | self.expected.keys():
            check_equal(counts[word], list(range(1, self.expected[word] + 1)), f"counts of {word}")


def run(nodes: Nodes, rng: random.Random) -> None:
    kills.run(ExactCount(nodes, rng), rng)
