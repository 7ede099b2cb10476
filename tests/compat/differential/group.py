"""A group and its members, for rows that are conversations with the group coordinator.

Each request uses the row's version if it is of the row's API, and the newest version otherwise.
"""

import struct
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import cached_property
from typing import Any

from differential.rows.table import table
from differential.world import READY_TIMEOUT_S, World
from driver import wire

Fields = dict[str, Any]

VERSIONS = {
    "OffsetCommit": (2, 10), "OffsetFetch": (1, 10), "JoinGroup": (0, 9), "Heartbeat": (0, 4),
    "LeaveGroup": (0, 5), "SyncGroup": (0, 5), "DescribeGroups": (0, 6), "ListGroups": (0, 5),
    "DeleteGroups": (0, 3), "OffsetDelete": (0, 0), "ConsumerGroupHeartbeat": (0, 1),
    "ConsumerGroupDescribe": (0, 1),
    "StreamsGroupHeartbeat": (0, 1), "StreamsGroupDescribe": (0, 1),
    "StreamsGroupTopologyDescriptionUpdate": (0, 0),
}
PARTITION_COUNT = 4
MEMBER_ID_REQUIRED = 79
PREPARING, COMPLETING = "PreparingRebalance", "CompletingRebalance"


class Rows:
    """Adds rows for one group API. The first must be a `request` that is valid."""

    def __init__(self, api: str) -> None:
        self.add = table(api, *VERSIONS[api])

    def request(self, name: str, body: Callable[[Group], Fields], **how: Any) -> None:
        self.add(name, lambda world: body(Group(world)), **how)

    def play(self, name: str, script: Callable[[Group], object], **how: Any) -> None:
        def act(world: World) -> None:
            group = Group(world)
            try:
                script(group)
            finally:
                group.close()

        self.add(name, act=act, **how)

    def conversation(self, **how: Any) -> Callable[[Callable], Callable]:
        """A decorator that names the row after its function."""

        def add(script: Callable) -> Callable:
            self.play(script.__name__.replace("_", " "), script, **how)
            return script

        return add


def array(items: Sequence[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def topic_partitions(topic: str, partitions: Sequence[int]) -> bytes:
    numbers = array([struct.pack(">i", each) for each in partitions])
    return array([wire.string(topic) + numbers] if partitions else [])


def subscription(topic: str, owned: Sequence[int] = ()) -> bytes:
    """A subscription of the consumer protocol, version 1."""
    return b"\0\1" + array([wire.string(topic)]) + b"\xff" * 4 + topic_partitions(topic, owned)


def assignment(topic: str, partitions: Sequence[int]) -> bytes:
    """An assignment of the consumer protocol, version 1."""
    return b"\0\1" + topic_partitions(topic, partitions) + b"\xff" * 4


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + READY_TIMEOUT_S / 2
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)


class Group:
    def __init__(self, world: World, word: str = "group") -> None:
        self.world = world
        self.id = world.name(word)
        self.members: list[Member] = []
        self.is_recording = True

    def close(self) -> None:
        for member in self.members:
            member.thread.shutdown(wait=False)
            member.client.connection.close()

    @cached_property
    def topic(self) -> str:
        name = self.world.topic(partitions=PARTITION_COUNT)
        self.world.settled()
        return name

    def version(self, api: str) -> int:
        return self.world.version if api == self.world.api else VERSIONS[api][1]

    @contextmanager
    def setup(self) -> Iterator[None]:
        """Responses within this block are not compared, but must not be errors."""
        before, self.is_recording = self.is_recording, False
        yield
        self.is_recording = before

    def record(self, label: str, response: Fields) -> Fields:
        if self.is_recording:
            self.world.answers.append({"api": label, **self.world.shown(response)})
        else:
            assert response.get("ErrorCode", 0) in (0, MEMBER_ID_REQUIRED), f"setup: {response}"
        return response

    def call(self, api: str, body: Fields) -> Fields:
        return self.world.call(api, self.version(api), body)

    def ask(self, api: str, body: Fields) -> Fields:
        return self.record(api, self.call(api, body))

    def describe(self) -> None:
        self.ask("DescribeGroups", {"Groups": [self.id]})

    def describe_consumers(self) -> None:
        response = self.call("ConsumerGroupDescribe", {"GroupIds": [self.id]})
        for member in response["Groups"][0]["Members"]:
            member["SubscribedTopicNames"].sort()
            for each in (member["Assignment"], member["TargetAssignment"]):
                sort_partitions(each)
        self.record("ConsumerGroupDescribe", response)

    def listed(self, **filters: list[str]) -> None:
        self.ask("ListGroups", filters)

    def delete(self) -> None:
        self.ask("DeleteGroups", {"GroupsNames": [self.id]})

    def wait_for(self, state: str, member_count: int) -> None:
        def is_reached() -> bool:
            (group,) = self.world.call("DescribeGroups", 6, {"Groups": [self.id]})["Groups"]
            return (group["GroupState"], len(group["Members"])) == (state, member_count)

        wait_until(f"{state} with {member_count} members", is_reached)

    def commit_body(self, partition: Fields | None = None, **more: Any) -> Fields:
        offset = {"PartitionIndex": 0, "CommittedOffset": 5, "CommittedLeaderEpoch": 3,
                  "CommittedMetadata": "note", **(partition or {})}
        return {"GroupId": self.id, "Topics": [{"Name": self.topic, "Partitions": [offset]}],
                **more}

    def commit(self, partition: Fields | None = None, **more: Any) -> None:
        self.ask("OffsetCommit", self.commit_body(partition, **more))

    def fetch_body(self, topics: list[Fields] | None, **more: Any) -> Fields:
        one = {"GroupId": self.id, "Topics": topics}
        return {**one, "Groups": [{**one, **more}]}

    def fetch(self, **more: Any) -> None:
        topics = [{"Name": self.topic, "PartitionIndexes": [0, 1]}]
        self.ask("OffsetFetch", self.fetch_body(topics, **more))

    def delete_offsets(self, topic: str | None = None, partitions: Sequence[int] = (0,)) -> None:
        named = [{"PartitionIndex": each} for each in partitions]
        topics = [{"Name": topic or self.topic, "Partitions": named}]
        self.ask("OffsetDelete", {"GroupId": self.id, "Topics": topics})

    def stable(self, names: str = "a", static: bool = False, **join: Any) -> list[Classic]:
        """Sets up a stable classic group with one member for each letter. The first leads."""
        members: list[Classic] = []
        with self.setup():
            for name in names:
                members.append(Classic(self, name, static, **join))
                self.rebalance(members[-1], *members[:-1])
                members[0].sync(*members)
                for follower in members[1:]:
                    follower.sync()
        return members

    def rebalance(self, first: Classic, *others: Classic) -> None:
        """`first` starts a rebalance, and the other members of the group rejoin."""
        joins = [first.start_join()]
        if others:
            self.wait_for(PREPARING, 1 + len(others))
        joins += [member.start_join() for member in others]
        for member, join in zip((first, *others), joins, strict=True):
            member.finish_join(join)

    def consumer(self, name: str = "a", **join: Any) -> Consumer:
        """Sets up a member of a consumer group that has acknowledged its first assignment."""
        member = Consumer(self, name, **join)
        with self.setup():
            member.join()
            member.acknowledge()
        return member


def sort_partitions(assigned: Fields | None) -> None:
    for topic in assigned["TopicPartitions"] if assigned else ():
        topic["Partitions"].sort()


class Member:
    """A client with its own connection, and a thread for requests that block."""

    def __init__(self, group: Group, name: str) -> None:
        self.group = group
        self.name = name
        self.id = ""
        self.client = World(group.world.connection.address, group.world.api, group.world.version)
        self.client.connection.client_id = name
        self.thread = ThreadPoolExecutor(max_workers=1)
        group.members.append(self)

    def start(self, api: str, body: Fields) -> Future:
        body = {"GroupId": self.group.id, **body}
        return self.thread.submit(self.client.call, api, self.group.version(api), body)

    def finish(self, api: str, request: Future) -> Fields:
        return self.group.record(f"{api} of {self.name}", request.result())

    def ask(self, api: str, body: Fields) -> Fields:
        return self.finish(api, self.start(api, body))


class Classic(Member):
    """A member that uses the classic protocol. `join` overrides fields of its JoinGroup."""

    def __init__(self, group: Group, name: str, static: bool = False, **join: Any) -> None:
        super().__init__(group, name)
        self.instance = f"instance-{name}" if static and group.version("JoinGroup") >= 5 else None
        self.generation = -1
        self.protocol = "x"
        self.join_fields = {
            "SessionTimeoutMs": 60_000, "RebalanceTimeoutMs": 60_000, "ProtocolType": "other",
            "Protocols": protocols("x", metadata=name.encode()), **join,
        }

    def identity(self) -> Fields:
        return {"MemberId": self.id, "GroupInstanceId": self.instance}

    def join_body(self, **more: Any) -> Fields:
        return {"GroupId": self.group.id, **self.identity(), **self.join_fields, **more}

    def try_join(self, **more: Any) -> Fields:
        """Sends one JoinGroup and waits for its response."""
        return self.finish_join(self.start("JoinGroup", self.join_body(**more)))

    def start_join(self, **more: Any) -> Future:
        """Obtains a member ID if this version needs one, and sends JoinGroup."""
        if not self.id and not self.instance and self.group.version("JoinGroup") >= 4:
            self.try_join(**more)
        return self.start("JoinGroup", self.join_body(**more))

    def finish_join(self, request: Future) -> Fields:
        response = self.finish("JoinGroup", request)
        if response.get("ErrorCode") in (0, MEMBER_ID_REQUIRED):
            self.id, self.generation = response["MemberId"], response["GenerationId"]
            self.protocol = response["ProtocolName"] or self.protocol
        return response

    def join(self, **more: Any) -> Fields:
        return self.finish_join(self.start_join(**more))

    def sync_body(self, *assigned: Classic, **more: Any) -> Fields:
        assignments = [{"MemberId": each.id, "Assignment": f"for {each.name}".encode()}
                       for each in assigned]
        return {"GroupId": self.group.id, **self.identity(), "GenerationId": self.generation,
                "ProtocolType": self.join_fields["ProtocolType"], "ProtocolName": self.protocol,
                "Assignments": assignments, **more}

    def sync(self, *assigned: Classic, **more: Any) -> Fields:
        return self.ask("SyncGroup", self.sync_body(*assigned, **more))

    def heartbeat_body(self, **more: Any) -> Fields:
        return {"GroupId": self.group.id, **self.identity(), "GenerationId": self.generation,
                **more}

    def heartbeat(self, **more: Any) -> Fields:
        return self.ask("Heartbeat", self.heartbeat_body(**more))

    def leave_body(self, **more: Any) -> Fields:
        identity = {**self.identity(), **more}
        return {"GroupId": self.group.id, "MemberId": identity["MemberId"], "Members": [identity]}

    def leave(self, **more: Any) -> Fields:
        return self.group.ask("LeaveGroup", self.leave_body(**more))

    def commit(self, **more: Any) -> None:
        self.group.commit(**{**self.identity(), "GenerationIdOrMemberEpoch": self.generation,
                             **more})


def protocols(*names: str, metadata: bytes = b"") -> list[Fields]:
    return [{"Name": name, "Metadata": metadata} for name in names]


def consuming(topic: str, owned: Sequence[int] = ()) -> Fields:
    """The JoinGroup fields of a classic consumer."""
    return {"ProtocolType": "consumer",
            "Protocols": protocols("range", metadata=subscription(topic, owned))}


class Consumer(Member):
    """A member that uses KIP-848. It asks for the range assignor, whose result is determined."""

    def __init__(self, group: Group, name: str, **join: Any) -> None:
        super().__init__(group, name)
        self.id = name
        self.epoch = 0
        self.assigned: list[Fields] = []
        self.join_fields = join

    def join_body(self, **more: Any) -> Fields:
        fields = {**self.join_fields, **more}
        if "SubscribedTopicNames" not in fields:
            fields["SubscribedTopicNames"] = [self.group.topic]
        return {"GroupId": self.group.id, "MemberId": self.id, "MemberEpoch": 0,
                "RebalanceTimeoutMs": 60_000, "ServerAssignor": "range", "TopicPartitions": [],
                **fields}

    def join(self, **more: Any) -> Fields:
        return self.heartbeat(**self.join_body(**more))

    def heartbeat(self, **more: Any) -> Fields:
        body = {"MemberId": self.id, "MemberEpoch": self.epoch, **more}
        response = self.start("ConsumerGroupHeartbeat", body).result()
        if response.get("ErrorCode") == 0:
            self.id, self.epoch = response["MemberId"], response["MemberEpoch"]
            sort_partitions(response["Assignment"])
            if response["Assignment"] is not None:
                self.assigned = response["Assignment"]["TopicPartitions"]
        return self.group.record(f"ConsumerGroupHeartbeat of {self.name}", response)

    def acknowledge(self, **more: Any) -> Fields:
        """Reports that the member owns exactly its latest assignment."""
        return self.heartbeat(TopicPartitions=self.assigned, **more)

    def leave(self, epoch: int = -1) -> Fields:
        return self.heartbeat(MemberEpoch=epoch, InstanceId=self.join_fields.get("InstanceId"))

    def commit(self, **more: Any) -> None:
        self.group.commit(**{"MemberId": self.id, "GenerationIdOrMemberEpoch": self.epoch, **more})


def empty(group: Group) -> None:
    (member,) = group.stable()
    with group.setup():
        member.leave()


def offsets_only(group: Group) -> None:
    with group.setup():
        group.commit()


def preparing(group: Group) -> Classic:
    """Returns the leader, which has not rejoined yet."""
    (leader,) = group.stable()
    with group.setup():
        Classic(group, "b").start_join()
    group.wait_for(PREPARING, 2)
    return leader


def completing(group: Group) -> Classic:
    """Returns the leader, which has not sent its assignment yet."""
    leader = Classic(group, "a")
    with group.setup():
        leader.join()
    return leader


def empty_consumer_group(group: Group) -> None:
    with group.setup():
        group.consumer().leave()


def reconciling(group: Group) -> None:
    group.consumer()
    group.consumer("b")


# Each function brings a new group into the state that its key names.
STATES: dict[str, Callable[[Group], object]] = {
    "an unknown group": lambda group: None,
    "a group with only offsets": offsets_only,
    "an empty group": empty,
    "a group preparing a rebalance": preparing,
    "a group completing a rebalance": completing,
    "a stable group": lambda group: group.stable("ab"),
    "a stable group of static members": lambda group: group.stable("ab", static=True),
    "an empty consumer group": empty_consumer_group,
    "a reconciling consumer group": reconciling,
    "a stable consumer group": Group.consumer,
}


def in_every_state(rows: Rows, name: str, script: Callable[[Group], object], **how: Any) -> None:
    for state, prepare in STATES.items():
        rows.play(f"{name}: {state}", lambda g, p=prepare: (p(g), script(g)), **how)
