"""Crowds that leave state in the broker: groups, transactional IDs and idempotent producers."""

import struct
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial

import frames
from crowding.bed import (
    GROUP,
    GROUP_LIMIT,
    KEY_MAP_SIZE,
    PRODUCER_LIMIT,
    TRANSACTION,
    TRANSACTION_LIMIT,
    Bed,
    Crowd,
)
from driver.cluster import eventually
from driver.groups import check_code
from driver.nodes import Node
from driver.records import check, check_equal
from measure import MIB

OFFSET_COMMIT, INIT_PRODUCER_ID = 8, 22
LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, INVALID_COMMIT_OFFSET_SIZE = 14, 15, 28
CONNECTION_COUNT = 100
TOPIC = "events"
OFFSET_COUNT = 50
OFFSETS = b"".join(struct.pack(">iqh", index, 0, 0) for index in range(OFFSET_COUNT))
WAIT_S_MAX = 600
PRODUCER_PARTITION_COUNT = 32
# Less than a producer takes in one partition, so that the crowd exceeds its budget.
PRODUCER_ENTRY_BUDGET = 40


def group_id(number: int) -> str:
    return f"anonymous.{number:036}"


def commit(number: int) -> bytes:
    """OffsetCommit version 2, whose offsets expire at the next check."""
    body = frames.text(group_id(number)) + struct.pack(">ihqi", -1, 0, 1, 1)
    body += frames.text(TOPIC) + struct.pack(">i", OFFSET_COUNT) + OFFSETS
    return frames.frame(OFFSET_COMMIT, 2, body)


def initialize(number: int) -> bytes:
    body = frames.text(f"checkpointed-sink-{number:042}") + struct.pack(">i", 60_000)
    return frames.frame(INIT_PRODUCER_ID, 1, body)


@dataclass(frozen=True)
class Kind:
    """Groups or transactional IDs."""

    key_type: int
    internal_topic: str
    request: Callable[[int], bytes]
    # Where its response has the error code, and the code at the limit.
    error_position: int
    rejection: int
    limit_key: str
    # The limit that admits one entry, with the reserve.
    entry_limit: int
    count_metric: str
    prompt_expiry: dict[str, int]


GROUPS = Kind(
    key_type=GROUP, internal_topic="__consumer_offsets", request=commit, error_position=-2,
    rejection=INVALID_COMMIT_OFFSET_SIZE, limit_key=GROUP_LIMIT, entry_limit=13_000,
    count_metric="ringlog_groups", prompt_expiry={"offsets.retention.check.interval.ms": 1000},
)
IDS = Kind(
    key_type=TRANSACTION, internal_topic="__transaction_state", request=initialize,
    error_position=8, rejection=COORDINATOR_NOT_AVAILABLE, limit_key=TRANSACTION_LIMIT,
    entry_limit=520, count_metric="ringlog_transactional_ids",
    prompt_expiry={
        "transactional.id.expiration.ms": 10_000,
        "transaction.remove.expired.transaction.cleanup.interval.ms": 1000,
    },
)


def create(kind: Kind, bed: Bed, numbers: range) -> Counter[int]:
    """Creates one entry for each number, and counts the error codes."""
    codes: Counter[int] = Counter()
    with ExitStack() as stack:
        connections = [
            stack.enter_context(closing(frames.Connection(bed.address)))
            for _ in numbers[:CONNECTION_COUNT]
        ]
        for first in range(0, len(numbers), CONNECTION_COUNT):
            pairs = list(zip(connections, numbers[first:], strict=False))
            for connection, number in pairs:
                connection.send(kind.request(number))
            for connection, _ in pairs:
                codes.update(struct.unpack_from(">h", connection.receive(), kind.error_position))
    bed.note("connections", CONNECTION_COUNT)
    return codes


def make_room(kind: Kind, bed: Bed) -> None:
    if kind is GROUPS:
        bed.create_topics([TOPIC], OFFSET_COUNT)
    bed.configure(kind.limit_key, MIB + bed.count * kind.entry_limit)


def create_all(kind: Kind, bed: Bed) -> None:
    check_equal(dict(create(kind, bed, range(bed.count))), {0: bed.count}, "error codes")


def fill(kind: Kind, bed: Bed) -> None:
    make_room(kind, bed)
    create_all(kind, bed)


def overfill(kind: Kind, bed: Bed) -> None:
    """Creates the crowd, and then more entries than the limit admits."""
    create_all(kind, bed)
    excess = bed.count // 10 + 2 * MIB // kind.entry_limit
    codes = create(kind, bed, range(bed.count, bed.count + excess))
    check_equal(set(codes), {0, kind.rejection}, "error codes at the limit")
    # With the bystander's entry. None was deleted to make room.
    check_equal(bed.metric(kind.count_metric), bed.count + codes[0] + 1, "entries")
    bed.note("rejected", codes[kind.rejection])


def wait_for_metric(bed: Bed, name: str, is_reached: Callable[[float], bool]) -> None:
    for _ in range(WAIT_S_MAX):
        if is_reached(value := bed.metric(name)):
            return
        time.sleep(1)
    raise AssertionError(f"{name} stays at {value}")


def wait_for_last_group(bed: Bed) -> None:
    """Waits without scrapes, whose number and cost would both grow with the crowd."""
    topics = [{"Name": TOPIC, "PartitionIndexes": [0]}]
    request = {"GroupId": group_id(bed.count - 1), "Topics": topics}
    for _ in range(WAIT_S_MAX * 10):
        (partition,) = bed.call("OffsetFetch", 1, request)["Topics"][0]["Partitions"]
        if partition["CommittedOffset"] < 0:
            return
        time.sleep(0.1)
    raise AssertionError("the last group does not expire")


def expire(kind: Kind, bed: Bed) -> None:
    for key, value in kind.prompt_expiry.items():
        bed.configure(key, value)
    if kind is GROUPS:
        wait_for_last_group(bed)
    wait_for_metric(bed, kind.count_metric, lambda count: count <= 1)


def wait_for_cleaner(bed: Bed) -> None:
    wait_for_metric(bed, "ringlog_cleaner_dirty_bytes", lambda size: size == 0)


def fill_and_compact(bed: Bed) -> None:
    fill(GROUPS, bed)
    wait_for_cleaner(bed)


def expire_and_compact(bed: Bed) -> None:
    """Expires the groups, and waits until their tombstones have replaced their offsets."""
    read_before = bed.metric("ringlog_cleaner_read_bytes_total")
    expire(GROUPS, bed)
    wait_for_cleaner(bed)
    read_size = bed.metric("ringlog_cleaner_read_bytes_total") - read_before
    bed.note("cleaner_read_mib", round(read_size / MIB))
    if bed.is_long:
        check(bed.metric("ringlog_cleaner_removed_records_total") > 0, "nothing was compacted")


def delete_topic(bed: Bed) -> None:
    before = bed.metric("ringlog_group_memory_bytes")
    request = {"TopicNames": [TOPIC], "TimeoutMs": 60_000}
    check_code(bed.call("DeleteTopics", 4, request)["Responses"][0])
    # The empty groups stay until the next expiry check, and take a fifth of the memory.
    wait_for_metric(bed, "ringlog_group_memory_bytes", lambda size: size < before / 4)


def move_coordinator(kind: Kind, bed: Bed, leader: Node) -> None:
    partition = {"PartitionIndex": 0, "Replicas": bed.replicas(leader)}
    topic = {"Name": kind.internal_topic, "Partitions": [partition]}
    check_code(bed.call("AlterPartitionReassignments", 0, {"Topics": [topic]}))

    def elect() -> None:
        partitions = [{"Topic": kind.internal_topic, "Partitions": [0]}]
        bed.call("ElectLeaders", 2, {"TopicPartitions": partitions})
        check_equal(bed.coordinator(kind.key_type).id, leader.id, "the coordinator")

    eventually(elect)


def reload(kind: Kind, bed: Bed) -> None:
    """Makes the target drop the entries, and load them again beyond its limit."""
    bed.configure(kind.limit_key, MIB)
    move_coordinator(kind, bed, bed.nodes[bed.replicas(bed.node)[1]])
    wait_for_metric(bed, kind.count_metric, lambda count: count == 0)
    move_coordinator(kind, bed, bed.node)
    wait_for_metric(bed, kind.count_metric, lambda count: count == bed.count + 1)


def prepare_producers(bed: Bed) -> None:
    bed.create_topics([TOPIC], PRODUCER_PARTITION_COUNT)
    bed.configure(PRODUCER_LIMIT, bed.count * PRODUCER_PARTITION_COUNT * PRODUCER_ENTRY_BUDGET)


def short_lived_producers(bed: Bed) -> None:
    """Each producer writes one record to every partition. The broker may slow them down."""
    request = frames.frame(INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, 60_000))
    deadline, left = time.monotonic() + WAIT_S_MAX, bed.count
    with closing(frames.Connection(bed.address)) as connection:
        while left:
            check(time.monotonic() < deadline, f"{left} producers got no ID")
            wanted = range(min(left, 20))
            replies = [struct.unpack_from(">hq", connection.ask(request), 8) for _ in wanted]
            check(all(code in (0, LOAD_IN_PROGRESS) for code, _ in replies), f"IDs: {replies}")
            batches = [frames.batch([b"x"], producer_id=each) for code, each in replies if not code]
            for batch in batches:
                partitions = dict.fromkeys(range(PRODUCER_PARTITION_COUNT), batch)
                connection.send(frames.produce(TOPIC, partitions))
            for _ in batches:
                errors = set(frames.produce_errors(connection.receive()).values())
                check_equal(errors, {0}, "errors of a producer")
            left -= len(batches)
            if len(batches) < len(replies):
                time.sleep(0.1)
    limit = bed.metric("ringlog_producer_state_limit_bytes")
    wait_for_metric(bed, "ringlog_producers_evicted_total", lambda count: count > 0)
    wait_for_metric(bed, "ringlog_producer_state_bytes", lambda size: size <= limit)
    bed.note("deferred", bed.metric("ringlog_producer_ids_deferred_total"))


NO_EXPIRY: dict[str, object] = {"offsets.retention.check.interval.ms": 86_400_000}
PROMPT_CLEANING: dict[str, object] = {
    "log.cleaner.backoff.ms": 100, "log.cleaner.min.cleanable.ratio": 0,
}
CROWDS: dict[str, Crowd] = {
    f"{adjective}-{noun}": Crowd(
        partial(act, kind), size, partial(prepare, kind), NO_EXPIRY, key_type=kind.key_type
    )
    for noun, kind, size in (("groups", GROUPS, 100_000), ("ids", IDS, 1_000_000))
    for adjective, prepare, act in (
        ("abandoned", make_room, overfill), ("expiring", fill, expire), ("moving", fill, reload)
    )
} | {
    # Both sizes must fill equally many segments and key maps. Otherwise only the full size is
    # compacted, or in ten times as many passes, each of which reads ten times as much.
    "expiring-groups": Crowd(
        expire_and_compact, 100_000, fill_and_compact, NO_EXPIRY | PROMPT_CLEANING,
        scaled_settings={
            "offsets.topic.segment.bytes": 100 * MIB,
            "log.cleaner.dedupe.buffer.size": KEY_MAP_SIZE,
        },
    ),
    "deleted-topic": Crowd(delete_topic, 100_000, partial(fill, GROUPS), NO_EXPIRY),
    "short-lived-producers": Crowd(
        short_lived_producers, 30_000, prepare_producers, {"producer.state.eviction.idle.ms": 5000}
    ),
}
