"""Reads topics with librdkafka at either isolation level."""

from collections.abc import Iterable
from contextlib import closing
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from driver.cluster import eventually
from driver.groups import Partition
from driver.records import check

COMMITTED, UNCOMMITTED = "read_committed", "read_uncommitted"
POLL_SIZE = 100_000
POLL_TIMEOUT_S = 0.05


class Entry(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None


class Reader:
    """Collects the records of some partitions from their beginning."""

    def __init__(self, address: str, partitions: Iterable[Partition], isolation: str) -> None:
        self.entries: dict[Partition, list[Entry]] = {each: [] for each in partitions}
        self.unfinished = set(self.entries)
        self.consumer = Consumer({
            "bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 500,
            "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
            "isolation.level": isolation, "auto.offset.reset": "error", "check.crcs": True,
            "fetch.wait.max.ms": 50, "fetch.queue.backoff.ms": 10,
        })
        self.consumer.assign([TopicPartition(*each, OFFSET_BEGINNING) for each in self.entries])

    def poll(self) -> None:
        for message in self.consumer.consume(POLL_SIZE, POLL_TIMEOUT_S):
            partition, error = (message.topic(), message.partition()), message.error()
            if not error:
                entry = Entry(message.offset(), message.key(), message.value())
                self.entries[partition].append(entry)
            elif error.code() == KafkaError._PARTITION_EOF:
                self.unfinished.discard(partition)
            elif error.code() == KafkaError._AUTO_OFFSET_RESET:
                raise RuntimeError(f"reading {partition}: {error}")

    def check_finished(self) -> None:
        self.poll()
        check(not self.unfinished, f"the end of {self.unfinished} was not reached")

    def close(self) -> None:
        self.consumer.close()


def read_all(
    address: str, partitions: Iterable[Partition], isolation: str = COMMITTED
) -> dict[Partition, list[Entry]]:
    """Reads up to the last stable offset, or to the high watermark with `UNCOMMITTED`."""
    with closing(Reader(address, partitions, isolation)) as reader:
        eventually(reader.check_finished)
        return reader.entries
