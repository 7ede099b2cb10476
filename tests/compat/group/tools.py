"""Kafka's command line tools for groups, and its formatters for `__consumer_offsets`."""

import json
from collections.abc import Iterator
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from driver import process
from driver.clients import reference_classpath
from driver.cluster import TIMEOUT_S, eventually
from driver.records import check, check_equal
from group.group import PARTITION_COUNT, Group
from group.members import Kind, java_command

OFFSETS_TOPIC = "__consumer_offsets"
OFFSETS_PARTITION_COUNT = 50


def tool(group: Group, main: str, *arguments: object) -> str:
    classpath = reference_classpath()
    command = java_command(classpath, main, "--bootstrap-server", group.cluster.address, *arguments)
    return process.run(command).decode()


def group_tool(group: Group, *arguments: object) -> str:
    return tool(group, "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", *arguments)


def rows(group: Group, *arguments: object) -> list[list[str]]:
    """Runs kafka-consumer-groups and returns the table rows about the group."""
    lines = map(str.split, group_tool(group, *arguments).splitlines())
    return sorted(words for words in lines if words[:1] == [group.name])


def consumer_groups(group: Group, kind: Kind) -> Iterator[None]:
    """kafka-consumer-groups lists, describes, resets and deletes."""
    topic = group.add_topic()
    group.use_long_sessions()
    group.join("a", kind)
    group.settle()
    ends = group.drain(group.partitions)
    named = "--group", group.name
    listed = rows(group, "--list", "--type", kind.protocol, "--state", "stable")
    check_equal(listed, [[group.name, kind.protocol.capitalize(), "Stable"]], "--list")
    member = [group.member_ids()["a"], "/127.0.0.1", "a"]
    expected = [
        [group.name, topic, str(index), str(end), str(end), "0", *member]
        for (_, index), end in sorted(ends.items())
    ]
    check_equal(rows(group, "--describe", *named), expected, "--describe")
    described = group.cluster.admin.describe_consumer_groups([group.name])[group.name].result()
    members = [(m.member_id, len(m.assignment.topic_partitions)) for m in described.members]
    check_equal(members, [(member[0], PARTITION_COUNT)], "librdkafka's description")
    (state,) = rows(group, "--describe", "--state", *named)
    check_equal(state[-3:], [kind.assignor, "Stable", "1"], "--describe --state")
    output = group_tool(group, "--delete", *named)
    check("GroupNotEmptyException" in output, f"--delete of an active group printed {output}")
    group.leave("a")
    group_tool(group, "--reset-offsets", *named, "--topic", topic, "--shift-by", -1, "--execute")
    expected_offsets = {partition: end - 1 for partition, end in ends.items()}
    check_equal(group.cluster.committed(group.name), expected_offsets, "after --reset-offsets")
    group_tool(group, "--delete-offsets", *named, "--topic", f"{topic}:0")
    del expected_offsets[topic, 0]
    yield
    check_equal(group.cluster.committed(group.name), expected_offsets, "after --delete-offsets")
    output = group_tool(group, "--delete", *named)
    check("was successful" in output, f"--delete printed {output}")
    check_equal(group.cluster.committed(group.name), {}, "offsets after --delete")
    check_equal(group.cluster.describe(group.name).state, "Dead", "state after --delete")


def group_configs(group: Group) -> Iterator[None]:
    """kafka-configs sets, shows, rejects and deletes a group's setting."""
    def configs(*arguments: str) -> str:
        entity = "--entity-type", "groups", "--entity-name", group.name
        return tool(group, "org.apache.kafka.tools.ConfigCommand", *entity, *arguments)

    key = "consumer.session.timeout.ms"
    configs("--alter", "--add-config", f"{key}=50000")
    try:
        configs("--alter", "--add-config", f"{key}=1")
    except process.ClientFailed as failure:
        check("InvalidConfigurationException" in str(failure), f"rejected with {failure}")
    else:
        check(False, "a session timeout below the minimum was accepted")
    yield
    shown = configs("--describe")
    check(f"{key}=50000 " in shown, f"--describe printed {shown}")
    configs("--alter", "--delete-config", key)
    eventually(lambda: check(key not in configs("--describe"), "the setting is still shown"))


def offsets_partition(name: str) -> int:
    """Computes Kafka's `Utils.abs(name.hashCode()) % 50` for an ASCII name."""
    code = 0
    for character in name:
        code = (31 * code + ord(character)) % 2**32
    return min(code, 2**32 - code) % 2**31 % OFFSETS_PARTITION_COUNT


def formatted(group: Group, formatter: str) -> list[dict[str, Any]]:
    """Reads the group's partition of `__consumer_offsets` and returns the group's records."""
    partition = offsets_partition(group.name)
    consumer = Consumer(group.cluster.properties | {"group.id": group.name})
    _, end = consumer.get_watermark_offsets(TopicPartition(OFFSETS_TOPIC, partition), TIMEOUT_S)
    consumer.close()
    output = tool(
        group, "org.apache.kafka.tools.consumer.ConsoleConsumer", "--topic", OFFSETS_TOPIC,
        "--partition", partition, "--offset", "earliest", "--max-messages", end,
        "--formatter", f"org.apache.kafka.tools.consumer.{formatter}",
    )
    records = []
    while output := output.lstrip():
        record, size = json.JSONDecoder().raw_decode(output)
        records.append(record)
        output = output[size:]
    return [each for each in records if each["key"]["data"]["group"] == group.name]


def formatters(group: Group, kind: Kind) -> Iterator[None]:
    """Kafka's formatters decode the offsets and the metadata of a classic group."""
    group.add_topic()
    group.use_long_sessions()
    group.join("a", kind)
    group.settle()
    ends = group.drain(group.partitions)
    member_id = group.member_ids()["a"]
    group.leave("a")
    yield
    latest = {
        (each["key"]["data"]["topic"], each["key"]["data"]["partition"]):
            each["value"]["data"]["offset"]
        for each in formatted(group, "OffsetsMessageFormatter")
    }
    check_equal(len(latest), PARTITION_COUNT, "partitions with offsets")
    check_equal(latest, ends, "OffsetsMessageFormatter")
    *_, stable, empty = (
        each["value"]["data"] for each in formatted(group, "GroupMetadataMessageFormatter")
    )
    check_equal(
        (stable["protocolType"], stable["protocol"], stable["leader"]),
        ("consumer", kind.assignor, member_id), "the stable group",
    )
    members = [(m["memberId"], m["clientId"], m["sessionTimeout"]) for m in stable["members"]]
    check_equal(members, [(member_id, "a", group.session_ms)], "members")
    check_equal(
        (empty["generation"], empty["members"]), (stable["generation"] + 1, []), "the empty group"
    )
