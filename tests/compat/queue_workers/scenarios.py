"""The scenarios of tests/compat/queues."""

import re
from contextlib import closing

from confluent_kafka import Consumer, TopicPartition

from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.nodes import NODE_IDS, Nodes
from driver.records import check, check_equal
from queue_workers.workers import (
    DELIVERED,
    GROUP,
    PROCESS_COUNT,
    REJECTED,
    RENEWED,
    TOPIC,
    WORKERS_PER_PROCESS,
    Feed,
    MixedWorkers,
    Workers,
    check_history,
)
from replication.tools import Tools

WORKER_COUNT = PROCESS_COUNT * WORKERS_PER_PROCESS
DEAD_LETTERS = "dlq.jobs"
WITH_DEAD_LETTERS = (
    ",errors.deadletterqueue.copy.record.enable=true"
    f",errors.deadletterqueue.topic.name={DEAD_LETTERS}"
)


def create(nodes: Nodes, tools: Tools, name: str, more: str = WITH_DEAD_LETTERS) -> None:
    """Creates a topic of one partition, which the group of the same name reads from its start."""
    tools.run(
        f"kafka-configs --alter --entity-type groups --entity-name {name}"
        f" --add-config share.auto.offset.reset=earliest{more}"
    )
    nodes.create_topic(name, 1, {})
    eventually(nodes.check_in_sync)


def wait_for_progress(tools: Tools, name: str, offset: int, lag: int) -> None:
    def is_reached() -> None:
        output = tools.run(f"kafka-share-groups --describe --group {name}")
        check(re.search(rf"{name} +{name} +0 +{offset} +{lag}\b", output), f"printed {output}")

    eventually(is_reached)


def kills(nodes: Nodes, tools: Tools) -> None:
    """Eight workers share one partition while worker processes and brokers get kill -9."""
    def progress(count: int = 1) -> None:
        offset = feed.count
        eventually(lambda: workers.check_active(offset, count))

    nodes.create_topic(DEAD_LETTERS, 1, {"errors.deadletterqueue.group.enable": "true"})
    create(nodes, tools, TOPIC)
    feed = Feed(nodes)
    with closing(MixedWorkers(nodes)) as workers:
        for index in range(PROCESS_COUNT):
            workers.start(index)
        progress(WORKER_COUNT)
        members = tools.run(f"kafka-share-groups --describe --members --group {GROUP}")
        check_equal(members.count(f"{TOPIC}:0"), WORKER_COUNT, f"assignments in {members}")
        workers.kill(0)
        progress()
        workers.start(0)
        # In turn, this hits the partition's leader, the group's coordinator and the share
        # coordinator.
        for node_id in NODE_IDS:
            nodes[node_id].kill()
            if nodes.reachable():
                progress()
            nodes.start(node_id)
            eventually(nodes.check_in_sync)
            progress()
        for node_id in NODE_IDS:
            nodes[node_id].kill()
        workers.kill(1)
        workers.start(1)
        nodes.start(*NODE_IDS)
        progress(WORKER_COUNT)
        feed.finish()
        eventually(lambda: check_delivered(workers, feed.count))
        eventually(nodes.check_in_sync)
        # The start offset that Kafka stores lags until the next acknowledgement.
        if not nodes.is_kafka:
            wait_for_progress(tools, TOPIC, feed.count, 0)
        workers.update()
    check_history(workers.events, feed.count)
    check(any(each.kind == RENEWED for each in workers.events), "no lock was renewed")
    letters = read_dead_letters(nodes)
    missing = sorted(set(range(feed.count)[REJECTED]) - letters)
    # Kafka archives a record even if it cannot write the dead letter.
    check(letters and (nodes.is_kafka or not missing), f"no dead letters for {missing}")
    print(f"{len(letters)} records have a dead letter, {len(missing)} rejected ones have none")
    repeated = sum(each.kind == DELIVERED for each in workers.events) - feed.count
    print(f"{feed.count} records were delivered, {repeated} again, none after its acceptance")


def read_dead_letters(nodes: Nodes) -> set[int]:
    """Returns the source offsets of the dead letters, and checks their copies."""
    end = eventually(lambda: nodes.high_watermark((DEAD_LETTERS, 0)))
    properties = {"bootstrap.servers": nodes.bootstrap, "group.id": "reader",
                  "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    with closing(Consumer(properties)) as consumer:
        consumer.assign([TopicPartition(DEAD_LETTERS, 0, 0)])
        letters = consumer.consume(end, TIMEOUT_S)
    for letter in letters:
        check_equal(letter.value(), dict(letter.headers())["__dlq.errors.offset"], "the copy")
    return {int(letter.value()) for letter in letters}


def check_delivered(workers: Workers, count: int) -> None:
    workers.update()
    offsets = {each.offset for each in workers.events}
    check_equal(len(offsets), count, "delivered records")


def command_line(nodes: Nodes, tools: Tools) -> None:
    """The console share consumer reads a topic, and kafka-share-groups manages its group."""
    name, values = "console", [f"value-{number}" for number in range(5)]
    group = f"--group {name}"

    def described_topics() -> list[str]:
        output = tools.run(f"kafka-share-groups --describe {group}")
        return re.findall(rf"(?m)^{name} +(\S+)", output)

    def consume(expected: list[str]) -> None:
        output = tools.run(
            f"kafka-console-share-consumer --topic {name} {group} --max-messages {len(expected)}"
        )
        check_equal(re.findall(r"value-\d+", output), expected, "printed values")
        eventually(lambda: tools.expect(f"kafka-share-groups --describe --state {group}", "Empty"))

    create(nodes, tools, name)
    producer = Connection(nodes.bootstrap).producer()
    for value in values:
        producer.produce(name, value)
    check_equal(producer.flush(TIMEOUT_S), 0, "unsent records")
    tools.run(f"kafka-share-groups --reset-offsets {group} --topic {name} --to-offset 2 --execute")
    wait_for_progress(tools, name, 2, 3)
    consume(values[2:])
    tools.expect("kafka-share-groups --list", name)
    check_equal(described_topics(), [name], "described topics")
    tools.expect(f"kafka-share-groups --delete-offsets {group} --topic {name}", "Successful")
    check_equal(described_topics(), [], "topics after --delete-offsets")
    consume(values)
    tools.expect(f"kafka-share-groups --delete {group}", "was successful")
    check(name not in tools.run("kafka-share-groups --list"), f"{name} is still listed")


ALL = (command_line, kills)
