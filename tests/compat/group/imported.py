"""The groups that tests/compat/take_over writes with one broker and expects from the next."""

from dataclasses import dataclass
from typing import Any

from confluent_kafka import Consumer, Message, TopicPartition

from driver import groups
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.records import check, check_equal

TOPIC = "codec-none"
SESSION_MS = 1_800_000
# Both brokers keep the static members for the whole test.
SETTINGS = (
    "group.initial.rebalance.delay.ms=0",
    f"group.consumer.max.session.timeout.ms={SESSION_MS}",
    f"group.consumer.session.timeout.ms={SESSION_MS}",
)
CLASSIC = {"session.timeout.ms": SESSION_MS, "max.poll.interval.ms": SESSION_MS}
CONSUMER = {"group.protocol": "consumer"}
STATIC = {"group.instance.id": "instance"}
# Each group's consumer properties and subscription. A static member stays after it has closed.
CONSUMERS = {
    "classic-empty": (CLASSIC, TOPIC),
    "classic-static": (CLASSIC | STATIC, TOPIC),
    "consumer-empty": (CONSUMER, TOPIC),
    "consumer-static": (CONSUMER | STATIC, TOPIC),
    "consumer-regex": (CONSUMER | STATIC, f"^{TOPIC[:-1]}[e]"),
}
TRANSACTIONAL, DELETED = "transactional", "deleted"


@dataclass(frozen=True)
class Stored:
    """What a broker reports about one group."""

    offsets: dict[groups.Partition, dict[str, Any]]
    description: groups.Description


def snapshot(address: str) -> dict[str, Stored]:
    def read(group: str) -> Stored:
        return Stored(groups.stored_offsets(address, group), groups.describe(address, group))

    names = (*CONSUMERS, TRANSACTIONAL, DELETED)
    return {group: eventually(lambda group=group: read(group)) for group in names}


def check_same(address: str, expected: dict[str, Stored], what: str) -> None:
    for group, stored in snapshot(address).items():
        check_equal(stored.offsets, expected[group].offsets, f"{what}: offsets of {group}")
        check_equal(stored.description, expected[group].description, f"{what}: {group}")


def first_record(consumer: Consumer, partition: int) -> Message:
    for _ in range(10_000):
        message = consumer.poll(TIMEOUT_S)
        check(message is not None, "the consumer received no record")
        check(not message.error(), f"consuming failed: {message.error()}")
        if message.partition() == partition:
            return message
    raise RuntimeError(f"no record from partition {partition}")


def advance(address: str) -> None:
    """Checks that a consumer of each group resumes at the group's offset, and commits the next."""
    connection = Connection(address)
    for group, (properties, subscription) in CONSUMERS.items():
        expected = connection.committed(group).get((TOPIC, 1), 0)
        consumer = Consumer(connection.properties | properties | {
            "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
        })
        consumer.subscribe([subscription])
        check_equal(first_record(consumer, 1).offset(), expected, f"first offset of {group}")
        offset = TopicPartition(TOPIC, 1, expected + 1, metadata=f"état {expected}")
        consumer.commit(offsets=[offset], asynchronous=False)
        consumer.close()
        check_equal(connection.committed(group), {(TOPIC, 1): expected + 1}, f"offsets of {group}")


def commit_in_transactions(connection: Connection) -> None:
    """Commits one transaction, and aborts one that overwrites its offset and adds another."""
    consumer = Consumer(connection.properties | {"group.id": TRANSACTIONAL})
    producer = connection.producer({"transactional.id": "offsets"})
    producer.init_transactions(TIMEOUT_S)
    for offsets, end in (
        ({0: 7}, producer.commit_transaction), ({0: 9, 1: 9}, producer.abort_transaction),
    ):
        producer.begin_transaction()
        partitions = [TopicPartition(TOPIC, *each) for each in offsets.items()]
        producer.send_offsets_to_transaction(
            partitions, consumer.consumer_group_metadata(), TIMEOUT_S
        )
        end(TIMEOUT_S)
    consumer.close()
    check_equal(connection.committed(TRANSACTIONAL), {(TOPIC, 0): 7}, "transactional offsets")


def fill(address: str) -> dict[str, Stored]:
    """Creates the groups on Kafka."""
    connection = Connection(address)
    advance(address)
    commit_in_transactions(connection)
    connection.commit(DELETED, {(TOPIC, 0): 3})
    connection.admin.delete_consumer_groups([DELETED])[DELETED].result()
    stored = snapshot(address)
    check_equal(stored[DELETED].offsets, {}, "offsets of the deleted group")
    for group, (properties, _) in CONSUMERS.items():
        member_count = len(stored[group].description.member_ids)
        check_equal(member_count, int("group.instance.id" in properties), f"members of {group}")
    return stored
