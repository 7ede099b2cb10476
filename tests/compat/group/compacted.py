"""Every client reads compacted topics, from the start and from inside removed ranges."""

import threading
import time
from collections.abc import Iterator
from functools import cache

from driver import clients, wire
from driver.cluster import COMPACT_SOON, TIMEOUT_S, Cluster, eventually
from driver.records import check_equal
from group.group import Group
from group.members import Kind

BATCH_COUNT = 20
# The keys of each batch. The last batch stays in the active segment and replaces nothing.
BATCHES = (
    # Loses its first, some middle and its last records.
    [f"kept-{i}" if i in (2, 3, 10, 11) else f"key-{i}" for i in range(BATCH_COUNT)],
    # Removed entirely.
    [f"key-{i}" for i in range(BATCH_COUNT)],
    # Left empty, because it is the last batch of an idempotent producer.
    [f"key-{i}" for i in range(BATCH_COUNT)],
    # Kept, with tombstones. The cleaner stores their delete horizon in the batch header.
    [f"key-{i}" for i in range(BATCH_COUNT)],
    [f"last-{i}" for i in range(BATCH_COUNT)],
)
FIRST_PRODUCER_BATCHES = 3
TOMBSTONES = (60, 65, 79)
STORED_COUNTS = [4, 0, BATCH_COUNT, BATCH_COUNT]
# Partition i is read from STARTS[i]: no committed offset, then inside each kind of removed range.
STARTS = (None, 5, 15, 30, 50)
FIRST_TIMESTAMP = int(time.time() * 1000) - 3_600_000
KEYS = [key for batch in BATCHES for key in batch]
PREPARING = threading.Lock()


def record(offset: int) -> tuple[int, int, str, str | None]:
    """Returns the offset, timestamp, key and value. Only the last batch starts a new segment."""
    timestamp = FIRST_TIMESTAMP + offset + (1000 if offset >= len(KEYS) - BATCH_COUNT else 0)
    value = None if offset in TOMBSTONES else f"value-{offset}-{'x' * 100}"
    return offset, timestamp, KEYS[offset], value


def fill(cluster: Cluster, topic: str, codec: str) -> None:
    cluster.create_topic(topic, len(STARTS), COMPACT_SOON)
    properties = {
        "compression.codec": codec, "linger.ms": 60_000, "batch.num.messages": BATCH_COUNT,
    }
    first, second = cluster.producer(properties), cluster.producer(properties)
    for number in range(len(BATCHES)):
        producer = first if number < FIRST_PRODUCER_BATCHES else second
        producer.list_topics(topic, timeout=TIMEOUT_S)
        for partition in range(len(STARTS)):
            for offset in range(number * BATCH_COUNT, (number + 1) * BATCH_COUNT):
                _, timestamp, key, value = record(offset)
                producer.produce(topic, value, key, partition, timestamp=timestamp)
        check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")


def check_compacted(cluster: Cluster, topic: str, codec: str) -> None:
    for partition in range(len(STARTS)):
        stored = wire.batches(cluster.address, topic, partition)
        what = f"batches of {topic}-{partition}"
        check_equal([batch.record_count for batch in stored], STORED_COUNTS, what)
        check_equal({batch.codec for batch in stored if batch.record_count}, {codec}, what)


@cache
def prepare(cluster: Cluster) -> dict[str, str]:
    """Creates one compacted topic per codec, and returns the topics by codec."""
    topics = {codec: f"compacted-{codec}" for codec in clients.CODECS}
    for codec, topic in topics.items():
        fill(cluster, topic, codec)
    eventually(lambda: [check_compacted(cluster, t, codec) for codec, t in topics.items()])
    return topics


def read_compacted(group: Group, kind: Kind) -> Iterator[None]:
    with PREPARING:
        topics = prepare(group.cluster)
    codecs = clients.KafkaJs.codecs if kind.client == "kafkajs" else clients.CODECS
    starts = {(topics[codec], i): start for codec in codecs for i, start in enumerate(STARTS)}
    group.partitions = list(starts)
    group.cluster.commit(group.name, {key: start for key, start in starts.items() if start})
    yield
    group.use_long_sessions()
    group.join("a", kind)
    group.await_commits(dict.fromkeys(starts, len(KEYS)))
    latest = sorted({key: offset for offset, key in enumerate(KEYS)}.values())
    for partition, start in starts.items():
        read = [(e["o"], e["t"], e["k"], e["v"]) for e in group.history.records[partition]]
        expected = [record(offset) for offset in latest if offset >= (start or 0)]
        check_equal([each[0] for each in read], [each[0] for each in expected], f"{partition}")
        for got, wanted in zip(read, expected, strict=True):
            check_equal(got, wanted, f"{partition} from {start}")
