"""A share group and its members, for the rows of the share APIs."""

import base64
import time
import uuid
from collections.abc import Callable
from functools import cached_property
from typing import Any

from differential.rows import reading
from differential.rows.table import table
from differential.world import READY_TIMEOUT_S, World

Fields = dict[str, Any]
# The first and last offset, and one type for all of them or one for each.
Acknowledgement = tuple[int, int, list[int]]

VERSIONS = dict.fromkeys(
    ("ShareGroupHeartbeat", "ShareGroupDescribe", "ShareFetch", "ShareAcknowledge"), 1
)
LAST_VERSIONS = VERSIONS | {
    "ShareFetch": 2, "ShareAcknowledge": 2, "WriteShareGroupState": 1,
    "ReadShareGroupStateSummary": 1, "DescribeShareGroupOffsets": 1,
}
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPEN, CLOSE = 0, -1
GROUP_RESOURCE, SHARE_KEY = 32, 2
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
LOADING = (14, 15, 16)


def encoded(identifier: str) -> str:
    return base64.urlsafe_b64encode(uuid.UUID(identifier).bytes).decode().rstrip("=")


def repeat_until(attempt: Callable[[], object], awaited: str) -> None:
    deadline = time.monotonic() + READY_TIMEOUT_S
    while not attempt():
        assert time.monotonic() < deadline, f"waiting for {awaited}"
        time.sleep(0.05)


def wait_for_coordinator(world: World, group: str, topic_id: str) -> None:
    """Waits until the share coordinator of a topic's partition 0 has loaded."""
    find = {"KeyType": SHARE_KEY, "CoordinatorKeys": [f"{group}:{encoded(topic_id)}:0"]}
    summary = {"GroupId": group, "Topics": [{"TopicId": topic_id, "Partitions": [{}]}]}

    def is_loaded() -> bool:
        world.call("FindCoordinator", 6, find)
        (result,) = world.call("ReadShareGroupStateSummary", 0, summary)["Results"]
        return result["Partitions"][0]["ErrorCode"] not in LOADING

    repeat_until(is_loaded, "the share coordinator")


class Queue:
    """A group that reads a topic from its start. The batches are offsets 0, 1-3 and 4."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.id = world.name("group")

    @cached_property
    def topic(self) -> str:
        self.configure("share.auto.offset.reset", "earliest")
        topic = reading.filled(self.world)
        self.world.temporary_topics.append(topic)
        wait_for_coordinator(self.world, self.id, self.world.id_of(topic))
        return topic

    @property
    def topic_id(self) -> str:
        return self.world.id_of(self.topic)

    def configure(self, key: str, value: str) -> None:
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": self.id,
                    "Configs": [{"Name": key, "Value": value}]}
        response = self.world.call("IncrementalAlterConfigs", 1, {"Resources": [resource]})
        assert response["Responses"][0]["ErrorCode"] == 0, response

    def version(self, api: str) -> int:
        return self.world.version if api == self.world.api else LAST_VERSIONS.get(api, 0)

    def call(self, api: str, body: Fields) -> Fields:
        return self.world.call(api, self.version(api), body)

    def ask(self, api: str, body: Fields) -> Fields:
        return self.world.also(api, self.version(api), body)

    def member(self) -> Member:
        """Returns a new member that has its assignment."""
        member = Member(self)

        def is_assigned() -> bool:
            body = member.heartbeat_body(SubscribedTopicNames=[self.topic])
            response = self.call("ShareGroupHeartbeat", body)
            assert response["ErrorCode"] == 0, response
            member.epoch = response["MemberEpoch"]
            return bool(response["Assignment"] and response["Assignment"]["TopicPartitions"])

        repeat_until(is_assigned, "an assignment")
        return member

    def holder(self) -> Member:
        """Returns a new member that holds all five records."""
        member = self.member()
        response = self.call("ShareFetch", member.fetch_body())
        assert response["Responses"][0]["Partitions"][0]["AcquiredRecords"], response
        return member

    def emptied(self) -> Queue:
        """Initializes the group's state, and leaves it without members."""
        self.call("ShareGroupHeartbeat", self.member().heartbeat_body(MemberEpoch=CLOSE))
        return self

    def partition(self, **fields: object) -> Fields:
        """Returns a request of the share state APIs for partition 0."""
        return {"GroupId": self.id, "Topics": [{"TopicId": self.topic_id, "Partitions": [fields]}]}


class Member:
    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.names = {"GroupId": queue.id, "MemberId": encoded(str(uuid.uuid4()))}
        self.epoch = 0
        self.session_epoch = OPEN

    def heartbeat_body(self, **changes: object) -> Fields:
        return {**self.names, "MemberEpoch": self.epoch, **changes}

    def acknowledge_body(self, *batches: Acknowledgement, **changes: object) -> Fields:
        """Uses up a session epoch, unless `changes` sets one."""
        fields = ("FirstOffset", "LastOffset", "AcknowledgeTypes")
        listed = [dict(zip(fields, each, strict=True)) for each in batches]
        topic = {"TopicId": self.queue.topic_id, "Partitions": [{"AcknowledgementBatches": listed}]}
        body = {**self.names, "ShareSessionEpoch": self.session_epoch, "Topics": [topic], **changes}
        self.session_epoch += "ShareSessionEpoch" not in changes
        return body

    def fetch_body(self, *batches: Acknowledgement, **changes: object) -> Fields:
        limits = {"MaxWaitMs": 10_000, "MinBytes": 1, "MaxRecords": 100, "BatchSize": 100}
        return self.acknowledge_body(*batches, **limits | changes)

    def fetch(self, *batches: Acknowledgement, **changes: object) -> None:
        self.queue.ask("ShareFetch", self.fetch_body(*batches, **changes))

    def fetch_nothing(self, *batches: Acknowledgement, **changes: object) -> None:
        self.fetch(*batches, MaxWaitMs=100, **changes)

    def acknowledge(self, *batches: Acknowledgement, **changes: object) -> None:
        self.queue.ask("ShareAcknowledge", self.acknowledge_body(*batches, **changes))


class Rows:
    """Adds rows for one share API. The first must be a `request`."""

    def __init__(self, api: str, since: int = 0) -> None:
        self.add = table(api, max(since, VERSIONS.get(api, 0)), LAST_VERSIONS.get(api, 0))

    def request(self, name: str, body: Callable[[Queue], Fields]) -> None:
        self.add(name, lambda world: body(Queue(world)))

    def play(self, name: str, script: Callable[[Queue], object]) -> None:
        self.add(name, act=lambda world: script(Queue(world)))

    def conversation(self, script: Callable[[Queue], object]) -> None:
        """A decorator that names the row after its function."""
        self.play(script.__name__.replace("_", " "), script)
