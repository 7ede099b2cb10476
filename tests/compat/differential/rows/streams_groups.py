"""StreamsGroupHeartbeat (88), StreamsGroupDescribe (89) and StreamsGroupTopologyDescriptionUpdate
(93): topologies, internal topics, reconciliation and offsets (KIP-1071)."""

from collections.abc import Callable

from differential.group import (
    Classic,
    Consumer,
    Fields,
    Group,
    Member,
    Rows,
    in_every_state,
    wait_until,
)
from differential.rows.topics import grown

HEARTBEAT = "StreamsGroupHeartbeat"
NO_TASKS: Fields = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}
GROUP_RESOURCE = 32


def topology(*subtopologies: Fields, epoch: int = 0) -> Fields:
    numbered = [{"SubtopologyId": str(index), **each} for index, each in enumerate(subtopologies)]
    return {"Epoch": epoch, "Subtopologies": numbered}


def reading(*topics: str, **more: object) -> Fields:
    return {"SourceTopics": list(topics), **more}


def join_body(group_id: str, name: str, shape: Fields) -> Fields:
    return {"GroupId": group_id, "MemberId": name, "MemberEpoch": 0, "ProcessId": name,
            "RebalanceTimeoutMs": 60_000, "Topology": shape, **NO_TASKS}


NOWHERE = topology(reading("nowhere"))


class Thread(Member):
    """A stream thread. Each heartbeat reports the tasks that it was last assigned."""

    def __init__(self, group: Group, name: str = "a", shape: Fields | None = None) -> None:
        super().__init__(group, name)
        self.shape = shape or topology(reading(group.topic))
        self.state: Fields = {"MemberId": name, "MemberEpoch": 0, "EndpointInformationEpoch": 0,
                              **NO_TASKS}

    def join(self, **more: object) -> Fields:
        return self.beat(**{**join_body(self.group.id, self.name, self.shape), **more})

    def beat(self, **more: object) -> Fields:
        response = self.ask(HEARTBEAT, {**self.state, **more})
        if response["ErrorCode"] == 0:
            self.state |= {key: response[key] for key in self.state if response[key] is not None}
        return response

    def commit(self, partition: int, epoch: int) -> None:
        self.group.commit({"PartitionIndex": partition}, MemberId=self.name,
                          GenerationIdOrMemberEpoch=epoch)


def describe(group: Group, **more: object) -> None:
    group.ask("StreamsGroupDescribe", {"GroupIds": [group.id], **more})


def configure(group: Group, key: str, value: str) -> None:
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group.id,
                "Configs": [{"Name": key, "Value": value}]}
    group.world.also("IncrementalAlterConfigs", 1, {"Resources": [resource]})
    group.world.settled()


def existing(group: Group, word: str, partitions: int) -> str:
    name = group.world.topic(word, partitions)
    group.world.settled()
    return name


beats = Rows(HEARTBEAT)
beats.request("a missing source topic", lambda g: join_body(g.id, "a", NOWHERE))
FIRST_HEARTBEATS: dict[str, Fields] = {
    **{f"a blank {key}": {key: " "} for key in ("GroupId", "MemberId", "InstanceId", "RackId")},
    "no rebalance timeout": {"RebalanceTimeoutMs": -1},
    "null tasks": {"StandbyTasks": None},
    "owned tasks": {"ActiveTasks": [{"SubtopologyId": "0", "Partitions": [0]}]},
    "no topology": {"Topology": None},
    "a topology with epoch 1": {"MemberEpoch": 1},
    **{f"epoch {each}": {"MemberEpoch": each, "Topology": None} for each in (1, -1, -2, -3)},
    "duplicate task offsets": {"TaskOffsets": [{"SubtopologyId": "0"}] * 2},
}
for title, fields in FIRST_HEARTBEATS.items():
    beats.play(title, lambda g, f=fields: (Thread(g, "a", NOWHERE).join(**f), g.listed()), since=1)

TOPOLOGIES: dict[str, Callable[[Group], list[Fields]]] = {
    "no subtopology": lambda _: [],
    "no source topic": lambda _: [{}],
    "many missing topics": lambda _: [reading(*(f"nowhere-{each}" for each in range(5)))],
    "a regular expression": lambda _: [{"SourceTopicRegex": ["a.*"]}],
    "an internal topic of Kafka": lambda _: [reading("__consumer_offsets")],
    "an illegal topic name": lambda _: [reading("not/legal")],
    "a changelog with a partition count": lambda _: [
        reading("nowhere", StateChangelogTopics=[{"Name": "log", "Partitions": 2}])],
    "a changelog of another size": lambda g: [
        reading(g.topic, StateChangelogTopics=[{"Name": existing(g, "log", 1)}])],
    "a repartition topic without a writer": lambda _: [
        {"RepartitionSourceTopics": [{"Name": "r"}]}],
    "a loop": lambda _: [
        {"RepartitionSourceTopics": [{"Name": "r"}], "RepartitionSinkTopics": ["r"]}],
    "a join of unequal topics": lambda g: [
        reading(g.topic, existing(g, "unequal", 1), CopartitionGroups=[{"SourceTopics": [0, 1]}])],
    "a join with a fixed repartition topic": lambda g: [reading(
        g.topic, RepartitionSourceTopics=[{"Name": "r", "Partitions": 2}],
        CopartitionGroups=[{"SourceTopics": [0], "RepartitionSourceTopics": [0]}])],
}
for title, parts in TOPOLOGIES.items():
    beats.play(title, lambda g, p=parts: (Thread(g, "a", topology(*p(g))).join(), g.listed()),
               since=1)
in_every_state(beats, "a new member", lambda g: (Thread(g, "c", NOWHERE).join(), g.listed()),
               since=1)


@beats.conversation()
def tasks_move_after_they_are_revoked(group: Group) -> None:
    a, b = Thread(group), Thread(group, "b")
    a.join()
    owned = dict(a.state)
    b.join()
    a.beat()
    a.beat(**owned)
    a.commit(3, 2)
    b.beat()
    describe(group)
    a.beat()
    b.beat()
    describe(group)
    for partition, epoch in ((0, 1), (0, 2), (3, 2), (3, 3), (0, 4), (0, -1)):
        a.commit(partition, epoch)
    for epoch in (2, 3):
        group.fetch(MemberId="a", MemberEpoch=epoch)
    a.beat(**owned)
    for epoch in (1, 2, 4):
        a.beat(MemberEpoch=epoch)
    for subtopology, partition in (("0", 4), ("1", 0)):
        a.beat(ActiveTasks=[{"SubtopologyId": subtopology, "Partitions": [partition]}])
    a.beat(MemberEpoch=-1)
    b.beat()
    b.beat(MemberEpoch=-1)
    describe(group)


@beats.conversation(since=1)
def standbys_and_endpoints(group: Group) -> None:
    configure(group, "streams.num.standby.replicas", "1")
    changelog = {"Name": existing(group, "log", 4)}
    shape = topology(reading(group.topic, StateChangelogTopics=[changelog]))
    a, b = Thread(group, "a", shape), Thread(group, "b", shape)
    for member in (a, b):
        member.join(UserEndpoint={"Host": member.name, "Port": 40_000})
    for member in (a, b) * 3:
        member.beat()
    describe(group)


@beats.conversation(since=1)
def internal_topics_are_created(group: Group) -> None:
    moved, log = group.world.name("moved"), group.world.name("log")
    compacted = [{"Key": "cleanup.policy", "Value": "compact"}]
    a = Thread(group, "a", topology(
        reading(group.topic, RepartitionSinkTopics=[moved]),
        reading(existing(group, "table", 2), RepartitionSourceTopics=[{"Name": moved}],
                StateChangelogTopics=[{"Name": log, "TopicConfigs": compacted}],
                CopartitionGroups=[{"SourceTopics": [0], "RepartitionSourceTopics": [0]}])))
    with group.setup():
        a.join()
    describe(group)
    for name in (moved, log):
        group.world.learn(name)
    group.world.settled()
    a.beat()
    describe(group)


@beats.conversation(since=1)
def new_partitions_become_tasks(group: Group) -> None:
    a = Thread(group)
    a.join()
    group.world.call("CreatePartitions", 3, grown(group.topic, 6))
    with group.setup():
        wait_until("new tasks", lambda: a.beat()["ActiveTasks"])
    describe(group)


@beats.conversation(since=1)
def a_topology_cannot_change(group: Group) -> None:
    Thread(group, "a", topology(reading("nowhere"), epoch=1)).join()
    for epoch in (2, 1, 0):
        Thread(group, "b", topology(reading("elsewhere"), epoch=epoch)).join()


@beats.conversation(since=1)
def a_shutdown_lasts_until_the_group_is_empty(group: Group) -> None:
    a, b = Thread(group, "a", NOWHERE), Thread(group, "b", NOWHERE)
    a.join()
    b.join()
    a.beat(MemberEpoch=-1, ShutdownApplication=True)
    b.beat()
    b.beat(MemberEpoch=-1)
    a.join()


@beats.conversation(since=1)
def a_static_member_keeps_its_tasks(group: Group) -> None:
    a, b = Thread(group), Thread(group, "b")
    a.join(InstanceId="i")
    b.join(InstanceId="i")
    a.beat(InstanceId="i", MemberEpoch=-2)
    describe(group)
    b.join(InstanceId="i", ProcessId="a")
    a.beat(InstanceId="i", MemberEpoch=2)
    describe(group)


@beats.conversation()
def group_settings_apply(group: Group) -> None:
    configure(group, "streams.initial.rebalance.delay.ms", "600000")
    configure(group, "streams.heartbeat.interval.ms", "6000")
    configure(group, "streams.rack.aware.assignment.tags", "zone, cell")
    Thread(group).join(ClientTags=[{"Key": "zone", "Value": "1"}])
    describe(group)


@beats.conversation(since=1)
def requests_of_other_protocols(group: Group) -> None:
    a, classic = Thread(group), Classic(group, "c")
    a.join()
    a.commit(0, 2)
    for request in (classic.try_join, classic.heartbeat, classic.sync, classic.leave,
                    group.describe, group.describe_consumers, group.delete_offsets, group.delete):
        request()
    a.beat(MemberEpoch=-1)
    Consumer(group, "d").join()
    classic.join()
    group.listed()
    group.fetch()


describes = Rows("StreamsGroupDescribe")
describes.request("an unknown group and an empty ID", lambda g: {"GroupIds": [g.id, ""]})
describes.play("a consumer group", lambda g: (g.consumer(), describe(g)))


@describes.conversation()
def every_field(group: Group) -> None:
    offset = {"SubtopologyId": "0", "Partition": 1, "Offset": 5}
    a = Thread(group)
    a.join(RackId="r", InstanceId="i", ClientTags=[{"Key": "k", "Value": "v"}])
    a.beat(TaskOffsets=[offset], TaskEndOffsets=[{**offset, "Offset": 9}])
    describe(group, IncludeAuthorizedOperations=True, IncludeTopologyDescription=True)
    a.beat(MemberEpoch=-1)
    group.delete()
    describe(group)


Rows("StreamsGroupTopologyDescriptionUpdate").request(
    "no plugin", lambda g: {"GroupId": g.id, "MemberId": "a", "TopologyDescription": {}})
