"""Scenarios in which members join, leave and are killed. Each `yield` is a broker kill -9."""

from collections.abc import Iterator

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions

from driver.cluster import TIMEOUT_S, eventually
from driver.records import check, check_equal
from group.group import PARTITION_COUNT, Group
from group.members import Kind


def broker_kill(group: Group) -> Iterator[None]:
    """Lets the broker be killed while the members commit, and checks the stored offsets."""
    # One partition stays idle, so that no new commit can hide the loss of its offset.
    idle = group.partitions[:1]
    group.drain(idle)
    acknowledged = dict(group.read_events().committed)
    yield
    group.check_commits_kept(acknowledged)
    group.feed.resume(idle)
    group.settle()


def lifecycle(group: Group, kind: Kind) -> Iterator[None]:
    group.add_topic()
    group.join("a", kind)
    group.settle()
    group.join("b", kind)
    group.join("c", kind)
    group.settle()
    group.kill("a")
    group.settle()
    yield from broker_kill(group)
    group.leave("b")
    group.settle()
    # The last member is replaced, so its successor has only the committed offsets.
    group.leave("c")
    group.join("d", kind)
    group.settle()
    group.finish()


def mixed_clients(group: Group, *kinds: Kind) -> Iterator[None]:
    """Different clients share a group, and the oldest member leaves until one remains."""
    group.add_topic()
    for kind in kinds:
        group.join(kind.client, kind)
    group.settle()
    yield from broker_kill(group)
    for kind in kinds[:-1]:
        group.leave(kind.client)
        group.settle()
    group.finish()


def static_member(group: Group, kind: Kind) -> Iterator[None]:
    """Neither a static member's restart nor the broker's causes a rebalance."""
    group.add_topic()
    group.use_long_sessions()
    group.join("a", kind, instance="first")
    group.settle()
    group.join("b", kind, instance="second")
    group.settle()
    expected = group.assignment()
    revocation_count = group.history.revocation_counts["b"]
    # KIP-848 admits the successor only after the member has left or its session has expired.
    (group.stop if kind.protocol == "consumer" else group.kill)("a")
    group.join("a", kind, instance="first")
    group.settle()
    check_equal(group.assignment(), expected, "assignment after the member's restart")
    check_equal(group.history.revocation_counts["b"], revocation_count, "revocations of b")
    ids = group.member_ids()
    yield from broker_kill(group)
    check_equal(group.member_ids(), ids, "member IDs after the broker's restart")
    check_equal(group.assignment(), expected, "assignment after the broker's restart")
    group.finish()


def incremental(group: Group, kind: Kind) -> Iterator[None]:
    """A member gives up only the partitions that move to a new member."""
    group.add_topic()
    group.use_long_sessions()
    group.join("a", kind)
    group.settle()
    group.join("b", kind)
    group.settle()
    check_equal(group.history.revocation_counts["a"], PARTITION_COUNT // 2, "revocations of a")
    yield from broker_kill(group)
    group.finish()


def regex(group: Group, kind: Kind) -> Iterator[None]:
    """The coordinator resolves the pattern, also for topics and partitions that appear later."""
    group.pattern = f"{group.name}-match-[0-9]+"
    first = group.add_topic("match-1")
    group.cluster.create_topic(f"{group.name}-match-not", 1)
    group.join("a", kind)
    group.settle()
    group.add_topic("match-2")
    group.settle()
    yield from broker_kill(group)
    group.cluster.admin.create_partitions([NewPartitions(first, PARTITION_COUNT + 1)])[
        first
    ].result()
    group.partitions.append((first, PARTITION_COUNT))
    eventually(group.check_assignment)
    # The feed's producer would see the new partition only at its next metadata refresh.
    group.feed.producer.list_topics(first, timeout=TIMEOUT_S)
    group.feed.resume(group.partitions)
    group.settle()
    group.finish()


def migration(group: Group, classic: Kind, consumer: Kind) -> Iterator[None]:
    """A live group moves to KIP-848 and back, with the broker killed while it has both kinds."""
    def settle_as(expected: str) -> None:
        group.settle()
        check_equal(group.cluster.describe(group.name).protocol, expected, "group protocol")

    group.add_topic()
    group.join("old-1", classic)
    group.join("old-2", classic)
    settle_as("classic")
    group.join("new", consumer)
    settle_as("consumer")
    group.leave("old-1")
    group.settle()
    yield from broker_kill(group)
    group.leave("old-2")
    settle_as("consumer")
    group.join("old-3", classic)
    settle_as("consumer")
    group.leave("new")
    settle_as("classic")
    group.finish()


def manual_assignment(group: Group) -> Iterator[None]:
    """confluent-kafka's assign() without an offset starts at the group's committed offset."""
    topic = f"{group.name}-topic"
    group.cluster.create_topic(topic, 1)
    producer = group.cluster.producer()
    for number in range(10):
        producer.produce(topic, str(number))
    check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")

    def consume_and_commit(expected: range) -> None:
        properties = {
            "group.id": group.name, "auto.offset.reset": "earliest", "enable.auto.commit": False,
        }
        consumer = Consumer(group.cluster.properties | properties)
        consumer.assign([TopicPartition(topic, 0)])
        messages = consumer.consume(len(expected), TIMEOUT_S)
        check(not any(each.error() for each in messages), "consuming failed")
        check_equal([int(each.value()) for each in messages], list(expected), "values")
        offset = TopicPartition(topic, 0, expected.stop, metadata="état")
        eventually(lambda: consumer.commit(offsets=[offset], asynchronous=False))
        (stored,) = consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)
        check_equal((stored.offset, stored.metadata), (expected.stop, "état"), "committed offset")
        consumer.close()

    consume_and_commit(range(4))
    yield
    consume_and_commit(range(4, 10))
