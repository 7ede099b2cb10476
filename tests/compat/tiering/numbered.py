"""A tiered topic of one partition, in which each record's number is its offset."""

import time
from contextlib import closing

from driver import reader
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.records import check_equal
from replication import checker
from replication.load import LIBRDKAFKA
from tiering.cluster import TieredNodes

TIERED = {"remote.storage.enable": "true", "segment.bytes": str(1 << 20)}
# Only the active segment stays on the disks.
REMOTE = TIERED | {"local.retention.bytes": "1"}
VALUE_SIZE = 100_000
# With the segment size of TIERED.
RECORDS_PER_SEGMENT = 10


def value(number: int) -> bytes:
    return (b"%09d." % number) * (VALUE_SIZE // 10)


class Numbered:
    def __init__(self, nodes: TieredNodes, name: str, configs: dict[str, str]) -> None:
        self.nodes = nodes
        self.name = name
        self.partition = (name, 0)
        self.count = 0
        self.first_timestamp = time.time_ns() // 1_000_000
        nodes.create_topic(name, 1, configs)
        eventually(nodes.check_in_sync)

    def timestamp(self, number: int) -> int:
        return self.first_timestamp + 2 * number

    def produce(self, count: int) -> None:
        """Appends records, each in its own batch."""
        errors = []
        properties = LIBRDKAFKA | {"batch.num.messages": 1}
        producer = Connection(self.nodes.bootstrap).producer(properties)
        for number in range(self.count, self.count + count):
            producer.produce(
                self.name, value(number), partition=0, timestamp=self.timestamp(number),
                on_delivery=lambda error, _: errors.append(error),
            )
        producer.flush(TIMEOUT_S)
        check_equal(errors, [None] * count, f"the results of the sends to {self.name}")
        self.count += count

    def wait_until_remote(self) -> None:
        """Waits until only the active segment is local."""
        rolled_count = (self.count - 1) // RECORDS_PER_SEGMENT
        self.nodes.wait_for_local_start(self.partition, rolled_count * RECORDS_PER_SEGMENT)

    def verify(self, start: int = 0) -> None:
        """Reads from `start` to the end with librdkafka."""
        with closing(reader.by_assignment(self.nodes.bootstrap)) as consumer:
            messages = checker.read_to(consumer, self.name, [self.count], start)
            for number, message in zip(range(start, self.count), messages, strict=True):
                read = (message.offset(), message.timestamp()[1], message.value())
                check_equal(read, (number, self.timestamp(number), value(number)), self.name)
