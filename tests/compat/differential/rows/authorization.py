"""Rows that are generated for every API: before authentication, without ACLs, and with each grant.

`run` fails if the broker advertises a version that has no row named `WITHOUT_ACLS`.
"""

from collections.abc import Callable
from functools import cached_property, partial
from typing import Any

from differential import share
from differential.batch import TRANSACTIONAL, batch
from differential.rows import acls as acl_rows
from differential.rows import delegation_tokens
from differential.rows import produce, quotas, reading, replicas, scram_credentials, share_groups
from differential.rows.table import NORMAL, table
from differential.secured import GRANTS, NO_ACLS, connected, logged_in, plain
from differential.world import LOCAL_NODE_ID, UNKNOWN_ID, World
from secure import acls

Body = dict[str, Any]
WITHOUT_ACLS = "without ACLs"
TOPIC, BROKER, GROUP = 2, 4, 32
TIMEOUT = {"TimeoutMs": 10_000}
# No coordinator has assigned this ID.
PRODUCER = {"ProducerId": 1 << 40, "ProducerEpoch": 0}
MEMBER = {"MemberId": "member", "GenerationId": 1}


class Resources:
    """Names for one request. If they are to exist, a super user creates them on first use."""

    def __init__(self, world: World, exist: bool, ending: str = "") -> None:
        self.world = world
        self.exist = exist
        self.ending = ending

    def name(self, word: str) -> str:
        return self.world.name(word, self.ending)

    @cached_property
    def topic(self) -> str:
        if self.exist:
            self.world.temporary_topics.append(self.world.topic(f"topic{self.ending}"))
        return self.name("topic")

    @cached_property
    def group(self) -> str:
        if self.exist:
            body = {"GroupId": self.name("group"), "Topics": self.offsets()}
            self.world.call("OffsetCommit", 8, body)
        return self.name("group")

    @cached_property
    def transaction(self) -> str:
        if self.exist:
            body = {"TransactionalId": self.name("transaction"), "TransactionTimeoutMs": 60_000}
            self.world.call("InitProducerId", 4, body)
        return self.name("transaction")

    def partition(self, name: str, field: str, entry: object = 0) -> list[Body]:
        """Returns a list of topics with one partition, with these field names."""
        return [{name: self.topic, field: [entry]}]

    def offsets(self) -> list[Body]:
        return self.partition("Name", "Partitions", {"PartitionIndex": 0, "CommittedOffset": 0})

    @cached_property
    def topic_id(self) -> str:
        topic_id = self.world.named(self.topic)["TopicId"]
        if self.exist:
            share.wait_for_coordinator(self.world, self.name("group"), topic_id)
        return topic_id

    @cached_property
    def share_group(self) -> str:
        """A share group without members, which has state for the topic."""
        if self.exist:
            queue = share.Queue(self.world)
            queue.id, queue.topic = self.name("group"), self.topic
            share.wait_for_coordinator(self.world, queue.id, self.topic_id)
            queue.emptied()
        return self.name("group")

    def producer(self) -> Body:
        return {"TransactionalId": self.transaction, **PRODUCER}

    def configs(self, **fields: object) -> list[Body]:
        names = {TOPIC: self.topic, BROKER: str(LOCAL_NODE_ID), GROUP: self.name("group")}
        return [
            {"ResourceType": kind, "ResourceName": name, **fields} for kind, name in names.items()
        ]


def fetch_offsets(r: Resources, is_all: bool = False) -> Body:
    topics = None if is_all else r.partition("Name", "PartitionIndexes")
    group = {"GroupId": r.group, "Topics": topics}
    return {**group, "Groups": [group]}


def add_partitions(r: Resources) -> Body:
    fields = {**r.producer(), "Topics": r.partition("Name", "Partitions")}
    return {"Transactions": [fields], **{f"V3AndBelow{key}": each for key, each in fields.items()}}


def find(key: str, kind: int) -> Body:
    return {"Key": key, "KeyType": kind, "CoordinatorKeys": [key]}


def metadata(r: Resources, **fields: object) -> Body:
    return {
        "Topics": [{"Name": r.topic}], "AllowAutoTopicCreation": False,
        "IncludeTopicAuthorizedOperations": True, "IncludeClusterAuthorizedOperations": True,
        **fields,
    }


def share_session(r: Resources, epoch: int) -> Body:
    return {
        "GroupId": r.share_group, "MemberId": share.encoded(UNKNOWN_ID), "ShareSessionEpoch": epoch,
        "Topics": [{"TopicId": r.topic_id, "Partitions": [{}]}],
    }


def share_state(r: Resources, fields: Body) -> Body:
    return {"GroupId": r.name("group"), "Topics": [{"TopicId": r.topic_id, "Partitions": [fields]}]}


# A key is an API, or "API, variant". A variant has the first version in which it can be expressed.
REQUESTS: dict[str, Callable[[Resources], Body]] = {
    "Produce": lambda r: produce.to(r.world, r.topic, batch()),
    "Produce, transactional": lambda r: produce.to(
        r.world, r.topic, batch(attributes=TRANSACTIONAL, producer=(*PRODUCER.values(), 0)),
        TransactionalId=r.transaction),
    "Fetch": lambda r: reading.fetch(r.world, r.topic),
    "Fetch, as a follower": lambda r: reading.fetch(
        r.world, r.topic, ReplicaId=replicas.ABSENT_NODE_ID,
        ReplicaState={"ReplicaId": replicas.ABSENT_NODE_ID, "ReplicaEpoch": 1}),
    "ListOffsets": lambda r: {"ReplicaId": -1, "Topics": r.partition(
        "Name", "Partitions", {"PartitionIndex": 0, "Timestamp": -1})},
    "Metadata": metadata,
    "Metadata, all topics": lambda r: metadata(r, Topics=None),
    "Metadata, by ID": lambda r: metadata(r, Topics=[{**r.world.named(r.topic), "Name": None}]),
    "OffsetCommit": lambda r: {"GroupId": r.group, "Topics": r.offsets()},
    "OffsetFetch": fetch_offsets,
    "OffsetFetch, all topics": partial(fetch_offsets, is_all=True),
    "FindCoordinator": lambda r: find(r.group, 0),
    "FindCoordinator, a transaction": lambda r: find(r.transaction, 1),
    "JoinGroup": lambda r: {
        "GroupId": r.group, "MemberId": "member", "SessionTimeoutMs": 10_000,
        "ProtocolType": "row", "Protocols": [{"Name": "row"}]},
    "Heartbeat": lambda r: {"GroupId": r.group, **MEMBER},
    "LeaveGroup": lambda r: {
        "GroupId": r.group, "MemberId": "member", "Members": [{"MemberId": "member"}]},
    "SyncGroup": lambda r: {
        "GroupId": r.group, **MEMBER, "ProtocolType": "row", "ProtocolName": "row"},
    "DescribeGroups": lambda r: {"Groups": [r.group], "IncludeAuthorizedOperations": True},
    "ListGroups": lambda r: r.group and {},
    "SaslHandshake": lambda r: {"Mechanism": "PLAIN"},
    "ApiVersions": lambda r: {"ClientSoftwareName": "row", "ClientSoftwareVersion": "1"},
    "CreateTopics": lambda r: {**TIMEOUT, "ValidateOnly": True, "Topics": [
        {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}
        for name in (r.topic, r.name("new"))]},
    "DeleteTopics": lambda r: {**TIMEOUT, "TopicNames": [r.topic], "Topics": [{"Name": r.topic}]},
    "DeleteTopics, by ID": lambda r: {
        **TIMEOUT, "Topics": [{**r.world.named(r.topic), "Name": None}]},
    "DeleteRecords": lambda r: {**TIMEOUT, "Topics": r.partition(
        "Name", "Partitions", {"PartitionIndex": 0, "Offset": 0})},
    "InitProducerId": lambda r: {"TransactionalId": None, "TransactionTimeoutMs": 60_000},
    "InitProducerId, transactional": lambda r: {
        "TransactionalId": r.name("transaction"), "TransactionTimeoutMs": 60_000},
    "OffsetForLeaderEpoch": lambda r: {"Topics": r.partition(
        "Topic", "Partitions", {"Partition": 0, "LeaderEpoch": 0})},
    "AddPartitionsToTxn": add_partitions,
    "AddPartitionsToTxn, by a client": add_partitions,
    "AddOffsetsToTxn": lambda r: {**r.producer(), "GroupId": r.group},
    "EndTxn": lambda r: r.producer(),
    "WriteTxnMarkers": lambda r: {
        "Markers": [{**PRODUCER, "Topics": r.partition("Name", "PartitionIndexes")}]},
    "TxnOffsetCommit": lambda r: {**r.producer(), "GroupId": r.group, "Topics": r.offsets()},
    "DescribeAcls": lambda r: acl_rows.of_user(r.name("user")),
    "CreateAcls": lambda r: {"Creations": [acls.acl(r.name("user"), "Read", acls.TOPIC, "name")]},
    "DeleteAcls": lambda r: {"Filters": [acl_rows.of_user(r.name("user"))]},
    "DescribeConfigs": lambda r: {"Resources": r.configs(
        ConfigurationKeys=["retention.ms", "num.partitions", "consumer.session.timeout.ms"])},
    "AlterConfigs": lambda r: {"Resources": r.configs(), "ValidateOnly": True},
    "AlterReplicaLogDirs": lambda r: replicas.move(r.topic, "/no/such/directory"),
    "DescribeLogDirs": lambda r: {"Topics": r.partition("Topic", "Partitions")},
    "SaslAuthenticate": lambda r: {"AuthBytes": plain(NO_ACLS)},
    "CreatePartitions": lambda r: {**TIMEOUT, "ValidateOnly": True, "Topics": [
        {"Name": r.topic, "Count": 2, "Assignments": None}]},
    "DeleteGroups": lambda r: {"GroupsNames": [r.group]},
    "ElectLeaders": lambda r: replicas.elect(r.topic, 0),
    "IncrementalAlterConfigs": lambda r: {"Resources": r.configs(), "ValidateOnly": True},
    "AlterPartitionReassignments": lambda r: replicas.reassign(r.topic, [LOCAL_NODE_ID]),
    "ListPartitionReassignments": lambda r: {"Topics": r.partition("Name", "PartitionIndexes")},
    "OffsetDelete": lambda r: {
        "GroupId": r.group, "Topics": r.partition("Name", "Partitions", {"PartitionIndex": 0})},
    "DescribeClientQuotas": lambda r: quotas.matching((quotas.USER, quotas.EXACT, r.name("user"))),
    "AlterClientQuotas": lambda r: {
        "Entries": [quotas.entry([(quotas.USER, r.name("user"))], (quotas.FETCH, 1000))]},
    "DescribeUserScramCredentials": lambda r: scram_credentials.users(r.name("user")),
    "AlterUserScramCredentials": lambda r: {
        "Deletions": [scram_credentials.deletion(r.name("old"))],
        "Upsertions": [scram_credentials.upsertion(r.name("user"))]},
    "DescribeQuorum": lambda r: replicas.quorum(r.world, replicas.METADATA_TOPIC, 0),
    "CreateDelegationToken": lambda r: {},
    "CreateDelegationToken, for another user": lambda r: delegation_tokens.OF_ANOTHER_USER,
    "RenewDelegationToken": lambda r: delegation_tokens.HMAC,
    "ExpireDelegationToken": lambda r: delegation_tokens.HMAC,
    "DescribeDelegationToken": lambda r: {"Owners": None},
    "UpdateFeatures": lambda r: {"FeatureUpdates": []},
    "DescribeCluster": lambda r: {"IncludeClusterAuthorizedOperations": True},
    "DescribeProducers": lambda r: {"Topics": r.partition("Name", "PartitionIndexes")},
    "UnregisterBroker": lambda r: {"BrokerId": replicas.ABSENT_NODE_ID},
    "UnregisterController": lambda r: {"ControllerId": replicas.ABSENT_NODE_ID},
    "DescribeTransactions": lambda r: {"TransactionalIds": [r.transaction]},
    "ListTransactions": lambda r: r.transaction and {},
    "ConsumerGroupHeartbeat": lambda r: {
        "GroupId": r.name("group"), "MemberId": "member", "MemberEpoch": 5,
        "SubscribedTopicNames": [r.topic]},
    "ConsumerGroupDescribe": lambda r: {"GroupIds": [r.name("group")]},
    "ListConfigResources": lambda r: {"ResourceTypes": [BROKER]},
    "DescribeTopicPartitions": lambda r: {"Topics": [{"Name": r.topic}]},
    "AddRaftVoter": lambda r: replicas.voter(ClusterId="other"),
    "RemoveRaftVoter": lambda r: replicas.voter(ClusterId="other"),
    "FindCoordinator, a share partition": lambda r: find(
        f"group:{share.encoded(UNKNOWN_ID)}:0", r.topic_id and share.SHARE_KEY),
    # A topology with this epoch is invalid, which is checked after its topics are authorized.
    "StreamsGroupHeartbeat": lambda r: {
        "GroupId": r.name("group"), "MemberId": "member", "MemberEpoch": 5,
        "Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [r.topic]}]}},
    "StreamsGroupDescribe": lambda r: {"GroupIds": [r.name("group")]},
    "StreamsGroupTopologyDescriptionUpdate": lambda r: {
        "GroupId": r.name("group"), "MemberId": "member", "TopologyDescription": {}},
    "ShareGroupHeartbeat": lambda r: {
        "GroupId": r.name("group"), "MemberId": "member", "MemberEpoch": 5,
        "SubscribedTopicNames": [r.topic]},
    "ShareGroupDescribe": lambda r: {"GroupIds": [r.name("group")]},
    "ShareFetch": lambda r: {**share_session(r, share.OPEN), "MaxRecords": 1, "BatchSize": 1},
    "ShareAcknowledge": lambda r: share_session(r, 1000),
    **{api: partial(share_state, fields=each) for api, each in share_groups.STATE_FIELDS.items()},
    "DescribeShareGroupOffsets": lambda r: {
        "Groups": [{"GroupId": r.share_group, "Topics": r.partition("TopicName", "Partitions")}]},
    "AlterShareGroupOffsets": lambda r: {
        "GroupId": r.share_group, "Topics": r.partition("TopicName", "Partitions", {})},
    "DeleteShareGroupOffsets": lambda r: {
        "GroupId": r.share_group, "Topics": [{"TopicName": r.topic}]},
}
# The versions of variants that not every version can express.
VERSIONS = {
    "Metadata, all topics": range(1, 14), "Metadata, by ID": range(12, 14),
    "OffsetFetch, all topics": range(2, 11), "FindCoordinator, a transaction": range(1, 7),
    "DeleteTopics, by ID": range(6, 7), "AddPartitionsToTxn, by a client": range(3, 4),
    "FindCoordinator, a share partition": range(6, 7),
    "CreateDelegationToken, for another user": range(3, 4),
}
# A request that is allowed changes the resources, so each user gets its own.
CHANGING = {"DeleteTopics", "DeleteGroups", "DeleteShareGroupOffsets"}
UNRESTRICTED = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}


def before_authentication(world: World, request: Callable[[Resources], Body]) -> None:
    body = request(Resources(world, exist=False))
    with connected(world):
        world.ask(body)


def without_acls(world: World, request: Callable[[Resources], Body]) -> None:
    """The responses must not reveal whether the resources exist, except where Kafka's do."""
    for resources in (Resources(world, exist=True), Resources(world, False, "-absent")):
        body = request(resources)
        with logged_in(world, NO_ACLS):
            world.ask(body)


def with_each_grant(world: World, request: Callable[[Resources], Body]) -> None:
    shared = Resources(world, exist=True)
    responses = {}
    for user in GRANTS:
        body = request(Resources(world, True, f"-{user}") if world.api in CHANGING else shared)
        with logged_in(world, user):
            responses[user] = world.shown(world.call(world.api, world.version, body))
    world.answers.append(responses)


def add_rows(key: str, request: Callable[[Resources], Body]) -> None:
    api, comma, variant = key.partition(",")
    versions = VERSIONS.get(key, NORMAL[api][1])
    add = partial(table(api, versions[0], versions[-1]), secured=True)
    ending = comma + variant
    if not variant:
        add("before authentication", act=partial(before_authentication, request=request),
            every=True)
    add(WITHOUT_ACLS + ending, act=partial(without_acls, request=request), every=not variant)
    if api not in UNRESTRICTED:
        add(f"with each grant{ending}", act=partial(with_each_grant, request=request),
            since=versions[-1])


for key, request in REQUESTS.items():
    add_rows(key, request)


def auto_creation(world: World) -> None:
    """Records which users create a topic by asking for it."""
    names = {user: world.name("topic", f"-{user}") for user in (NO_ACLS, "Describe", "topics")}
    for user, name in names.items():
        with logged_in(world, user):
            body = {"Topics": [{"Name": name}], "AllowAutoTopicCreation": True}
            (world.call if user == "topics" else world.also)("Metadata", world.version, body)
    world.learn(names["topics"])
    world.ask({"Topics": [{"Name": each} for each in names.values()],
               "AllowAutoTopicCreation": False})


table("Metadata", 13, 13)("auto-creation and ACLs", act=auto_creation, secured=True)
