"""Describes groups, and reads and sets their offsets, with one request per connection.

librdkafka's admin client is not used for this, because it can crash during a coordinator lookup
after a broker restart.
"""

import struct
from dataclasses import dataclass
from typing import Any

from differential.schema import message
from driver import wire
from driver.records import check

Partition = tuple[str, int]

GROUP_ID_NOT_FOUND = 69


@dataclass(frozen=True)
class Description:
    """A group, with its members' IDs and partitions by client ID."""

    protocol: str
    state: str
    member_ids: dict[str, str]
    assignment: list[tuple[str, list[Partition]]]


def call(address: str, api: str, version: int, content: dict[str, Any]) -> dict[str, Any]:
    request = message(f"{api}Request")
    # The headers of flexible versions end with an empty list of tagged fields.
    tags = b"\0" if version in request.flexible else b""
    response = wire.ask(address, request.api_key, version, tags + request.encode(content, version))
    return message(f"{api}Response").decode(response[len(tags):], version)


def check_code(response: dict[str, Any]) -> None:
    check(response["ErrorCode"] == 0, f"error {response['ErrorCode']} in {response}")


def find_coordinator(address: str, group: str) -> None:
    """Makes the broker create `__consumer_offsets`, and fails until the group has a coordinator."""
    check_code(call(address, "FindCoordinator", 2, {"Key": group}))


def classic_assignment(content: bytes) -> list[Partition]:
    """Decodes the partitions of the embedded consumer protocol's assignment."""
    partitions: list[Partition] = []
    position = 6
    for _ in range(struct.unpack_from(">i", content, 2)[0] if content else 0):
        (size,) = struct.unpack_from(">h", content, position)
        topic, count = struct.unpack_from(f">{size}si", content, position + 2)
        position += 6 + size
        indexes = struct.unpack_from(f">{count}i", content, position)
        position += 4 * count
        partitions += [(topic.decode(), index) for index in indexes]
    return partitions


def consumer_assignment(content: dict[str, Any]) -> list[Partition]:
    topics = content["TopicPartitions"]
    return [(topic["TopicName"], index) for topic in topics for index in topic["Partitions"]]


def describe(address: str, group: str) -> Description:
    (found,) = call(address, "ConsumerGroupDescribe", 0, {"GroupIds": [group]})["Groups"]
    protocol, field, decode = "consumer", "Assignment", consumer_assignment
    if found["ErrorCode"] == GROUP_ID_NOT_FOUND:
        (found,) = call(address, "DescribeGroups", 5, {"Groups": [group]})["Groups"]
        protocol, field, decode = "classic", "MemberAssignment", classic_assignment
    check_code(found)
    members = found["Members"]
    # Other protocol types, such as Connect's, assign something other than partitions.
    is_consumer = found.get("ProtocolType", "consumer") == "consumer"
    assigned = members if is_consumer else []
    return Description(
        protocol, found["GroupState"],
        {each["ClientId"]: each["MemberId"] for each in members},
        sorted((each["ClientId"], sorted(decode(each[field]))) for each in assigned),
    )


def stored_offsets(address: str, group: str) -> dict[Partition, dict[str, Any]]:
    """Returns the offset, leader epoch and metadata of every partition that has a commit."""
    find_coordinator(address, group)
    request = {"GroupId": group, "Topics": None, "RequireStable": True}
    response = call(address, "OffsetFetch", 7, request)
    check_code(response)
    found = {
        (topic["Name"], partition["PartitionIndex"]): partition
        for topic in response["Topics"] for partition in topic["Partitions"]
    }
    for partition in found.values():
        check_code(partition)
    return found


def commit(address: str, group: str, offsets: dict[Partition, int]) -> None:
    """Sets the offsets of a group that has no members."""
    find_coordinator(address, group)
    topics: dict[str, list[dict[str, int]]] = {}
    for (topic, index), offset in offsets.items():
        topics.setdefault(topic, []).append({"PartitionIndex": index, "CommittedOffset": offset})
    request = {
        "GroupId": group,
        "Topics": [{"Name": name, "Partitions": each} for name, each in topics.items()],
    }
    for topic in call(address, "OffsetCommit", 8, request)["Topics"]:
        for partition in topic["Partitions"]:
            check_code(partition)
