"""AlterReplicaLogDirs (34), ElectLeaders (43), AlterPartitionReassignments (45),
ListPartitionReassignments (46), DescribeQuorum (55), UnregisterBroker (64), AddRaftVoter (80),
RemoveRaftVoter (81) and UnregisterController (94), on one node."""

from typing import Any

from differential.rows.table import table
from differential.world import LOCAL_NODE_ID, UNKNOWN_ID, World

Body = dict[str, Any]
ABSENT_NODE_ID = 7
METADATA_TOPIC = "__cluster_metadata"

# ---- AlterReplicaLogDirs ----

moves = table("AlterReplicaLogDirs", 1, 2)


def move(topic: str, path: str) -> Body:
    return {"Dirs": [{"Path": path, "Topics": [{"Name": topic, "Partitions": [0]}]}]}


moves("an unknown directory", lambda w: move(w.topic(), "/no/such/directory"))
moves("a relative path", lambda w: move(w.topic(), "relative"))
moves("no directories", lambda w: {"Dirs": []})

# ---- ElectLeaders ----

elects = table("ElectLeaders", 0, 2)


def elect(topic: str, *partitions: int, kind: int = 0) -> Body:
    topics = [{"Topic": topic, "Partitions": list(partitions)}]
    return {"ElectionType": kind, "TopicPartitions": topics, "TimeoutMs": 10_000}


elects("the preferred leader leads", lambda w: elect(w.topic(), 0))
elects("unclean, with a leader", lambda w: elect(w.topic(), 0, kind=1), since=1)
elects("an unknown type", lambda w: elect(w.topic(), 0, kind=2), since=1)
elects("an unknown topic", lambda w: elect(w.name("nowhere"), 0))
elects("an unknown partition", lambda w: elect(w.topic(), 0, 5, -1))
elects("no partitions", lambda w: elect(w.topic()))
elects("no topics", lambda w: {"TopicPartitions": [], "TimeoutMs": 10_000})
elects("timeout 0", lambda w: {**elect(w.topic(), 0), "TimeoutMs": 0})

# ---- AlterPartitionReassignments ----

alters = table("AlterPartitionReassignments", 0, 1)


def reassign(topic: str, replicas: list[int] | None, partition: int = 0) -> Body:
    partitions = [{"PartitionIndex": partition, "Replicas": replicas}]
    return {"TimeoutMs": 10_000, "Topics": [{"Name": topic, "Partitions": partitions}]}


alters("the same replicas", lambda w: reassign(w.topic(), [LOCAL_NODE_ID]))
alters("an unknown broker", lambda w: reassign(w.topic(), [ABSENT_NODE_ID]))
alters("a broker twice", lambda w: reassign(w.topic(), [LOCAL_NODE_ID] * 2))
alters("no replicas", lambda w: reassign(w.topic(), []))
alters("nothing to cancel", lambda w: reassign(w.topic(), None))
alters("an unknown topic", lambda w: reassign(w.name("nowhere"), [LOCAL_NODE_ID]))
alters("an unknown partition", lambda w: reassign(w.topic(), [LOCAL_NODE_ID], 5))
alters("no topics", lambda w: {"TimeoutMs": 10_000, "Topics": []})
alters("timeout 0", lambda w: {**reassign(w.topic(), [LOCAL_NODE_ID]), "TimeoutMs": 0})
alters("a fixed replication factor", lambda w: {
    **reassign(w.topic(), [LOCAL_NODE_ID]), "AllowReplicationFactorChange": False}, since=1)

# ---- ListPartitionReassignments ----

lists = table("ListPartitionReassignments", 0, 0)
lists("all", lambda w: {"Topics": None})
lists("a topic", lambda w: {"Topics": [{"Name": w.topic(), "PartitionIndexes": [0, 5]}]})
lists("an unknown topic", lambda w: {
    "Topics": [{"Name": w.name("nowhere"), "PartitionIndexes": [0]}]})

# ---- DescribeQuorum ----

describes = table("DescribeQuorum", 0, 2)


def quorum(world: World, topic: str, *partitions: int) -> Body:
    # Internal topics are omitted from the recording unless the row knows them.
    world.names[METADATA_TOPIC] = METADATA_TOPIC
    indexes = [{"PartitionIndex": partition} for partition in partitions]
    return {"Topics": [{"TopicName": topic, "Partitions": indexes}]}


describes("the metadata log", lambda w: quorum(w, METADATA_TOPIC, 0))
describes("another topic", lambda w: quorum(w, "other", 0))
describes("another partition", lambda w: quorum(w, METADATA_TOPIC, 1))
describes("two partitions", lambda w: quorum(w, METADATA_TOPIC, 0, 1))
describes("no topics", lambda w: {"Topics": []})

# ---- UnregisterBroker ----

unregisters = table("UnregisterBroker", 0, 0)
unregisters("an unknown broker", lambda w: {"BrokerId": ABSENT_NODE_ID})

# ---- UnregisterController ----

forgets = table("UnregisterController", 0, 0)
forgets("an unknown controller", lambda w: {"ControllerId": ABSENT_NODE_ID})
forgets("the active controller", lambda w: {"ControllerId": LOCAL_NODE_ID})
forgets("a negative ID", lambda w: {"ControllerId": -1})

# ---- AddRaftVoter and RemoveRaftVoter: only requests that are rejected without a connection ----

adds, removes = table("AddRaftVoter", 0, 1), table("RemoveRaftVoter", 0, 0)


def voter(**changes: object) -> Body:
    return {"ClusterId": None, "VoterId": ABSENT_NODE_ID, "VoterDirectoryId": UNKNOWN_ID, **changes}


for rows in (adds, removes):
    rows("another cluster", lambda w: voter(ClusterId="other"))
    rows("a negative ID", lambda w: voter(VoterId=-1))
    rows("no directory ID", lambda w: voter(VoterDirectoryId=None))
adds("no listeners", lambda w: voter(TimeoutMs=10_000))
adds("no wait for the commit", lambda w: voter(TimeoutMs=10_000, AckWhenCommitted=False), since=1)
