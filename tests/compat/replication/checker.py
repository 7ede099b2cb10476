"""Compares the log with what producers and consumers saw, and replicas with each other."""

import struct
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, Message, TopicPartition

from driver import reader
from driver.cluster import TIMEOUT_S, eventually
from driver.groups import Partition
from driver.nodes import Nodes
from driver.records import Mismatch, check, check_equal
from replication.load import PARTITION_COUNT, TOPIC, Ack, number_of

# The producer and number at each offset of each partition.
Log = list[list[tuple[str, int]]]

BATCH_HEADER_SIZE = 61
POLL_TIMEOUT_S = 0.1


def read_to(consumer: Consumer, topic: str, ends: list[int], start: int = 0) -> Iterator[Message]:
    """Reads each partition from `start` to its entry in `ends`."""
    consumer.assign([TopicPartition(topic, partition, start) for partition in range(len(ends))])
    deadline = time.monotonic() + TIMEOUT_S
    positions = [start] * len(ends)
    while positions != ends:
        check(time.monotonic() < deadline, f"read {topic} to {positions}, not to {ends}")
        for message in consumer.consume(reader.POLL_COUNT_MAX, POLL_TIMEOUT_S):
            check(not message.error(), f"reading {topic}: {message.error()}")
            positions[message.partition()] = message.offset() + 1
            yield message


def read_log(nodes: Nodes, ends: list[int]) -> Log:
    log: Log = [[] for _ in range(PARTITION_COUNT)]
    consumer = reader.by_assignment(nodes.bootstrap, nodes.client_properties("librdkafka"))
    for message in read_to(consumer, TOPIC, ends):
        records = log[message.partition()]
        check_equal(message.offset(), len(records), f"offset in partition {message.partition()}")
        records.append((message.key().decode(), number_of(message.value().decode())))
    consumer.close()
    return log


def check_producer(log: Log, name: str, acks: list[Ack]) -> None:
    """The log holds exactly the acknowledged records, in order, at the acknowledged offsets."""
    counts = Counter(ack.partition for ack in acks)
    for partition, records in enumerate(log):
        stored = [(offset, number) for offset, (key, number) in enumerate(records) if key == name]
        for expected, (offset, number) in enumerate(stored):
            place = f"{name}'s record at offset {offset} of partition {partition}"
            check_equal(number, expected, f"lost, duplicated or reordered: {place}")
        check_equal(len(stored), counts[partition], f"{name}'s records in partition {partition}")
    for ack in acks:
        if ack.offset >= 0:
            found = log[ack.partition][ack.offset : ack.offset + 1]
            check_equal(found, [(name, ack.number)], f"the record of {ack}")


def check_consumer(log: Log, group: str, consumed: list[tuple[int, int, str, int]]) -> None:
    """The group read every record and nothing else. It may repeat records after a rebalance."""
    ends = [0] * len(log)
    for partition, offset, key, number in consumed:
        place = f"offset {offset} of partition {partition}"
        check(offset <= ends[partition], f"{group} skipped from {ends[partition]} to {place}")
        check_equal([(key, number)], log[partition][offset : offset + 1], f"{group} at {place}")
        ends[partition] = max(ends[partition], offset + 1)
    check_equal(ends, [len(records) for records in log], f"the end offsets that {group} reached")


def stored_batches(directory: Path, end: int) -> list[tuple[int, bytes]]:
    """Returns the base offset and bytes of each batch in a replica's files, from 0 to `end`."""
    batches = []
    next_offset = 0
    for path in sorted(directory.glob("*.log")):
        content = path.read_bytes()
        position = 0
        while next_offset < end and position + BATCH_HEADER_SIZE <= len(content):
            base_offset, length = struct.unpack_from(">qi", content, position)
            # An open segment is followed by preallocated space.
            if length <= 0 or base_offset != next_offset:
                break
            # A write may end inside a batch.
            if position + 12 + length > len(content):
                break
            (last_offset_delta,) = struct.unpack_from(">i", content, position + 23)
            batches.append((base_offset, content[position : position + 12 + length]))
            next_offset = base_offset + last_offset_delta + 1
            position += 12 + length
    check_equal(next_offset, end, f"the end of the consecutive batches in {directory}")
    return batches


def check_replicas(nodes: Nodes, partition: Partition) -> int:
    """All replicas hold the same bytes below the high watermark. Returns the number of batches."""
    end = eventually(lambda: nodes.high_watermark(partition))
    first, *others = (
        nodes[node_id].partition_directory(partition)
        for node_id in nodes.partitions()[partition].replicas
    )
    # The newest batches are in a journal until the next checkpoint.
    expected = eventually(partial(stored_batches, first, end))
    for other in others:
        stored = eventually(partial(stored_batches, other, end))
        for ours, theirs in zip(expected, stored, strict=True):
            check(ours == theirs, f"{first} and {other} differ at offset {ours[0]}")
    return len(expected)


def self_test() -> None:
    """Checks that the checks accept a correct history and reject each kind of fault."""
    def rejects(function: Callable[..., None], *arguments: object) -> None:
        try:
            function(*arguments)
        except Mismatch:
            return
        raise AssertionError(f"{function.__name__} accepted {arguments}")

    a, b, c = records = [("p", number) for number in range(3)]
    acks = [Ack(0, number, number, 0, 0) for number in range(3)]
    check_producer([records], "p", acks)
    for wrong in ([a, b], [a, c], [a, b, b, c], [a, c, b], [a, ("q", 0), b, c]):
        rejects(check_producer, [wrong], "p", acks)
    x, y, z = ((0, number, "p", number) for number in range(3))
    check_consumer([records], "g", [x, y, y, z])
    for wrong in ([x, y], [x, z, y], [x, (0, 1, "q", 0), y, z], [x, y, z, (0, 3, "p", 3)]):
        rejects(check_consumer, [records], "g", wrong)
