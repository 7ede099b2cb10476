"""Idempotent producers and group consumers in Java, librdkafka and franz-go.

A `stream` program reads one JSON object of options. Every `period_ms` it sends one record to each
partition, with its name as the key and "NUMBER PADDING" as the value. For each acknowledgement it
prints the fields of `Ack`. It exits with an error if a send fails, and flushes on SIGTERM.
"""

import json
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from driver.clients import HERE, TOOLS
from driver.nodes import Nodes
from driver.records import check
from group.members import PYTHON, Kind, Member, Options, java_command

TOPIC = "rounds"
PARTITION_COUNT = 6
PERIOD_MS = 40
PADDING = "." * 500
FLUSH_TIMEOUT_S = 120
GROUP_SESSION_MS = 10_000
# With the defaults, a client waits 30 s or more for a paused or unreachable broker.
TIMEOUTS = {"request.timeout.ms": "3000", "socket.connection.setup.timeout.ms": "2000"}
PRODUCER = TIMEOUTS | {"enable.idempotence": "true", "delivery.timeout.ms": "600000"}
JAVA = {"socket.connection.setup.timeout.max.ms": "2000"}
LIBRDKAFKA = {
    "socket.timeout.ms": "3000", "socket.connection.setup.timeout.ms": "2000",
    "reconnect.backoff.max.ms": "1000", "topic.metadata.refresh.interval.ms": "3000",
}
PRODUCERS = {
    "java": (java_command(f"{TOOLS}/java/*:{TOOLS}/java-member", "Stream"), JAVA),
    "librdkafka": ([PYTHON, HERE / "confluent" / "stream.py"], LIBRDKAFKA | {"linger.ms": "0"}),
    "franz-go": ([TOOLS / "franz", "stream"], {}),
}
CONSUMERS = {
    "java": (Kind("java", "consumer", "uniform"), TIMEOUTS | JAVA),
    "librdkafka": (Kind("confluent-kafka", "classic", "range"), LIBRDKAFKA),
    "franz-go": (Kind("franz-go", "classic", "cooperative-sticky"), TIMEOUTS),
}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Ack(NamedTuple):
    partition: int
    number: int
    # -1 if the response to a retry did not include the offset.
    offset: int
    sent_ms: int
    acked_ms: int


class Lines:
    """Reads the complete lines that another process has appended to a file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.position = 0

    def read(self) -> list[bytes]:
        with self.path.open("rb") as file:
            file.seek(self.position)
            content = file.read()
        size = content.rfind(b"\n") + 1
        self.position += size
        return content[:size].splitlines()


class Producer:
    def __init__(self, name: str, nodes: Nodes, period_ms: int) -> None:
        command, properties = PRODUCERS[name]
        self.name = name
        self.log = nodes.directory / f"producer-{name}.log"
        self.lines = Lines(self.log.with_suffix(".acks"))
        self.acks: list[Ack] = []
        self.latest_sent_ms = [0] * PARTITION_COUNT
        options = {
            "name": name, "topic": TOPIC, "partitions": PARTITION_COUNT, "period_ms": period_ms,
            "padding": PADDING,
            "properties": PRODUCER | properties | nodes.client_properties(name),
        }
        with self.lines.path.open("wb") as output, self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=log
            )
        with self.process.stdin as given:
            given.write(json.dumps(options).encode() + b"\n")

    def update(self) -> None:
        if self.process.poll():
            tail = self.log.read_text(errors="replace")[-1500:]
            raise RuntimeError(f"a send of {self.name} failed:\n{tail}")
        for line in self.lines.read():
            ack = Ack(*map(int, line.split()))
            self.acks.append(ack)
            self.latest_sent_ms[ack.partition] = ack.sent_ms

    def longest_wait_s(self, since_ms: int) -> float:
        """Returns the longest time after `since_ms` that a record waited to be acknowledged."""
        return max(ack.acked_ms - max(ack.sent_ms, since_ms) for ack in self.acks) / 1000


class Consumer:
    """The only member of a group."""

    def __init__(self, name: str, nodes: Nodes) -> None:
        kind, properties = CONSUMERS[name]
        self.group = f"consumer-{name}"
        self.lines = Lines(nodes.directory / f"{self.group}.events")
        # Partition, offset, key and number, in the order of consumption.
        self.records: list[tuple[int, int, str, int]] = []
        self.committed: dict[int, int] = {}
        own = nodes.client_properties(name) | {"group.id": self.group, "client.id": name}
        properties = kind.properties(GROUP_SESSION_MS) | properties | own
        self.member = Member(kind, Options(self.group, [TOPIC], None, properties), self.lines.path)

    def update(self) -> None:
        self.member.check_alive()
        for event in map(json.loads, self.lines.read()):
            if event["event"] == "record":
                self.records.append((event["p"], event["o"], event["k"], number_of(event["v"])))
            elif event["event"] == "committed":
                self.committed[event["p"]] = event["o"]


def number_of(value: str) -> int:
    number, _, padding = value.partition(" ")
    check(padding == PADDING, f"a corrupt value: {value!r}")
    return int(number)


class Load:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.producers: list[Producer] = []
        self.consumers: list[Consumer] = []

    def start(self, period_ms: int = PERIOD_MS) -> None:
        # The smallest segments that Kafka allows, so that they roll during the faults.
        self.nodes.create_topic(TOPIC, PARTITION_COUNT, {"segment.bytes": str(1 << 20)})
        self.nodes.admit_clients(TOPIC)
        self.producers.extend(Producer(name, self.nodes, period_ms) for name in PRODUCERS)
        self.consumers.extend(Consumer(name, self.nodes) for name in CONSUMERS)

    def update(self) -> None:
        self.nodes.check_alive()
        for client in (*self.producers, *self.consumers):
            client.update()

    def check_writes(self, since_ms: int) -> None:
        """Checks that each producer has written to each partition after `since_ms`."""
        self.update()
        for producer in self.producers:
            stalled = [at for at, sent in enumerate(producer.latest_sent_ms) if sent <= since_ms]
            check(not stalled, f"{producer.name} cannot write to partitions {stalled}")

    def check_commits(self, ends: list[int]) -> None:
        """Checks that every group has committed at least these offsets."""
        self.update()
        for consumer in self.consumers:
            committed = [consumer.committed.get(at, 0) for at in range(PARTITION_COUNT)]
            has_reached = all(offset >= end for offset, end in zip(committed, ends, strict=True))
            check(has_reached, f"{consumer.group} has committed {committed}, not {ends}")

    def flush(self) -> None:
        for producer in self.producers:
            producer.process.terminate()
        for producer in self.producers:
            producer.process.wait(FLUSH_TIMEOUT_S)
        self.update()

    def close(self) -> None:
        for producer in self.producers:
            producer.process.kill()
            producer.process.wait()
        for consumer in self.consumers:
            consumer.member.kill()
