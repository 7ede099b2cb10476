"""Large groups whose members start together, and send heartbeats until the group is balanced."""

import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from typing import Any

import frames
from crowding.bed import Bed, Crowd
from differential.schema import message
from driver.records import check

Fields = dict[str, Any]

RETRIED_CODES = (14, 15)
ROUNDS_MAX = 120
ROUND_PAUSE_S = 0.5
NO_TASKS: Fields = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}


@dataclass(frozen=True)
class Protocol:
    api: str
    # Returns the fields of a join, given the topics and the member's number.
    join: Callable[[list[str], int], Fields]
    is_shared: bool = False


def by_name(topics: list[str], _: int) -> Fields:
    return {"SubscribedTopicNames": topics, "RebalanceTimeoutMs": 300_000, "TopicPartitions": []}


def by_regex(_: list[str], number: int) -> Fields:
    return by_name([], number) | {"SubscribedTopicRegex": r"cdc\..*"}


def with_topology(topics: list[str], number: int) -> Fields:
    parts = [{"SubtopologyId": str(at), "SourceTopics": [name]} for at, name in enumerate(topics)]
    return NO_TASKS | {
        "ProcessId": str(number), "RebalanceTimeoutMs": 300_000,
        "Topology": {"Subtopologies": parts}, "UserEndpoint": {"Host": "app", "Port": number + 1},
    }


class Member:
    """Reports each assignment as owned in its next heartbeat."""

    def __init__(self, protocol: Protocol, topics: list[str], number: int) -> None:
        self.api = protocol.api
        self.identity = {"GroupId": "crowd", "MemberId": f"member-{number:015}"}
        self.epoch = 0
        # The topic IDs or subtopology IDs. Every topic has one partition.
        self.assigned: list[str] = []
        self.report: Fields = {}
        self.request = self.encode(protocol.join(topics, number))

    def encode(self, fields: Fields) -> bytes:
        request = message(f"{self.api}Request")
        content = self.identity | {"MemberEpoch": self.epoch} | fields
        return frames.frame(request.api_key, 1, b"\0" + request.encode(content, 1))

    def apply(self, content: bytes) -> None:
        response = message(f"{self.api}Response").decode(content[5:], 1)
        if response["ErrorCode"] in RETRIED_CODES:
            return
        check(response["ErrorCode"] == 0, f"{self.api}: {response}")
        self.epoch = response["MemberEpoch"]
        if (assignment := response.get("Assignment")) is not None:
            self.assigned = [each["TopicId"] for each in assignment["TopicPartitions"]]
            if self.api == "ConsumerGroupHeartbeat":
                self.report = {"TopicPartitions": assignment["TopicPartitions"]}
        if (tasks := response.get("ActiveTasks")) is not None:
            self.assigned = [each["SubtopologyId"] for each in tasks]
            self.report = NO_TASKS | {"ActiveTasks": tasks}
        if "EndpointInformationEpoch" in response:
            self.report["EndpointInformationEpoch"] = response["EndpointInformationEpoch"]
        self.request = self.encode(self.report)


def topics_of(bed: Bed) -> list[str]:
    return [f"cdc.inventory.public.table_{at:04}" for at in range(1000 if bed.is_long else 20)]


def prepare(bed: Bed) -> None:
    bed.create_topics(topics_of(bed), 1)
    if not bed.is_long:
        bed.configure("group.assignment.inline.max.size", 0)


def is_balanced(protocol: Protocol, members: list[Member], topic_count: int) -> bool:
    counts = [len(member.assigned) for member in members]
    if protocol.is_shared:
        return set(counts) == {topic_count}
    owned = {each for member in members for each in member.assigned}
    check(len(owned) == sum(counts), "a partition has two owners")
    return len(owned) == topic_count and max(counts) - min(counts) <= 1


def rebalance(protocol: Protocol, bed: Bed) -> None:
    topics = topics_of(bed)
    members = [Member(protocol, topics, number) for number in range(bed.count)]
    bed.note("connections", bed.count)
    with ExitStack() as stack:
        pairs = [
            (member, stack.enter_context(closing(frames.Connection(bed.address))))
            for member in members
        ]
        for round_count in range(1, ROUNDS_MAX):
            for member, connection in pairs:
                connection.send(member.request)
            for member, connection in pairs:
                member.apply(connection.receive())
            if is_balanced(protocol, members, len(topics)):
                bed.note("rounds", round_count)
                bed.note("offloaded", bed.metric("ringlog_group_assignments_offloaded_total"))
                return
            time.sleep(ROUND_PAUSE_S)
    raise AssertionError(f"the group is not balanced after {ROUNDS_MAX} rounds of heartbeats")


PROTOCOLS = {
    "consumer-group": Protocol("ConsumerGroupHeartbeat", by_name),
    "regex-group": Protocol("ConsumerGroupHeartbeat", by_regex),
    "share-group": Protocol(
        "ShareGroupHeartbeat", lambda topics, _: {"SubscribedTopicNames": topics}, is_shared=True
    ),
    "streams-group": Protocol("StreamsGroupHeartbeat", with_topology),
}
CROWDS: dict[str, Crowd] = {
    name: Crowd(partial(rebalance, protocol), 300, prepare, {"group.share.max.size": 1000})
    for name, protocol in PROTOCOLS.items()
}
