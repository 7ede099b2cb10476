"""OffsetCommit (8), OffsetFetch (9), OffsetDelete (47)."""

from typing import Any

from differential.group import (
    Classic,
    Group,
    Rows,
    completing,
    consuming,
    in_every_state,
    offsets_only,
    preparing,
    wait_until,
)
from differential.rows.topics import gone
from differential.schema import NO_ID

# ---- OffsetCommit ----

commits = Rows("OffsetCommit")
commits.request("without a member", Group.commit_body)


def committed(name: str, every: bool = False, **partition: Any) -> None:
    commits.play(name, lambda g: (g.commit(partition), g.fetch(), g.listed()), every=every)


committed("read back", every=True)
committed("a negative offset", CommittedOffset=-5)
committed("null metadata", CommittedMetadata=None)
committed("leader epoch -7", CommittedLeaderEpoch=-7)
committed("an unknown partition", PartitionIndex=4)
committed("a negative partition", PartitionIndex=-1)
committed("too much metadata", CommittedMetadata="m" * 4097)
commits.request("the most metadata", lambda g: g.commit_body({"CommittedMetadata": "m" * 4096}))
commits.request("metadata is measured in characters",
                lambda g: g.commit_body({"CommittedMetadata": "é" * 4096}))
commits.request("an empty group ID", lambda g: g.commit_body(GroupId=""))
commits.play("no topics", lambda g: (g.commit(Topics=[]), g.listed()))
commits.play("no partitions", lambda g: g.commit(Topics=[{"Name": g.topic, "Partitions": []}]))
commits.play("a retention time", lambda g: (g.commit(RetentionTimeMs=3_600_000), g.fetch()),
             until=4)
in_every_state(commits, "without a member", Group.commit)
in_every_state(commits, "an unknown member",
               lambda g: g.commit(MemberId="nobody", GenerationIdOrMemberEpoch=1))
in_every_state(commits, "a member ID without a generation",
               lambda g: g.commit(MemberId="nobody"), since=9)
in_every_state(commits, "a generation without a member ID",
               lambda g: g.commit(GenerationIdOrMemberEpoch=1), since=9)
commits.play("during a rebalance", lambda g: (preparing(g).commit(), g.fetch()))
commits.play("before the assignment", lambda g: (completing(g).commit(), g.fetch()))


@commits.conversation()
def valid_and_invalid_partitions(group: Group) -> None:
    def offset(partition: int, value: int, metadata: str = "") -> dict[str, Any]:
        return {"PartitionIndex": partition, "CommittedOffset": value,
                "CommittedMetadata": metadata}

    partitions = [offset(0, 1), offset(9, 1), offset(1, 1, "m" * 5000), offset(0, 2)]
    group.commit(Topics=[
        {"Name": group.world.name("nowhere"), "Partitions": [offset(0, 1)]},
        {"Name": "not/legal", "Partitions": [offset(0, 1)]},
        {"Name": group.topic, "Partitions": partitions},
    ])
    group.fetch()


@commits.conversation(every=True)
def a_classic_member(group: Group) -> None:
    a, b = group.stable("ab", static=True)
    for generation in (-1, 1, 3):
        a.commit(GenerationIdOrMemberEpoch=generation)
    for instance in ("nobody", b.instance, None, a.instance):
        a.commit(GroupInstanceId=instance)
    group.fetch()


@commits.conversation(every=True)
def a_member_of_a_consumer_group(group: Group) -> None:
    a = group.consumer()
    for epoch in (-1, a.epoch - 1, a.epoch + 1, a.epoch):
        a.commit(GenerationIdOrMemberEpoch=epoch)
    group.fetch()


@commits.conversation(since=9)
def an_earlier_epoch_of_the_owner(group: Group) -> None:
    a = group.consumer()
    earlier = a.epoch
    added = group.world.topic("added")
    group.world.temporary_topics.append(added)
    with group.setup():
        a.heartbeat(SubscribedTopicNames=[group.topic, added])
    assert a.epoch > earlier
    topics = [{"Name": it, "Partitions": [{"PartitionIndex": 0}]} for it in (group.topic, added)]
    for epoch in (earlier - 1, earlier, a.epoch):
        a.commit(GenerationIdOrMemberEpoch=epoch, Topics=topics[:1])
        a.commit(GenerationIdOrMemberEpoch=epoch, Topics=topics)


commits.play("the zero topic ID", since=10, script=lambda g: g.commit(
    Topics=[{"TopicId": NO_ID, "Partitions": [{"PartitionIndex": 0}]}]))

# ---- OffsetFetch ----

fetches = Rows("OffsetFetch")
fetches.request("an unknown group and topic", lambda g: g.fetch_body(
    [{"Name": g.world.name("nowhere"), "PartitionIndexes": [0]}]))
fetches.request("all topics of an unknown group", lambda g: g.fetch_body(None), since=2)
fetches.request("no groups", lambda g: {"Groups": []}, since=8)
in_every_state(fetches, "without a member", Group.fetch, since=8)
in_every_state(fetches, "an unknown member", lambda g: g.fetch(MemberId="nobody", MemberEpoch=1),
               since=9)


@fetches.conversation(every=True)
def committed_offsets(group: Group) -> None:
    offsets_only(group)
    for topics in (
        [],
        [{"Name": group.topic, "PartitionIndexes": []}],
        [{"Name": group.topic, "PartitionIndexes": [0, 1, 9, -1]}],
        [{"Name": group.topic, "PartitionIndexes": [0, 0]}],
        [{"Name": group.topic, "PartitionIndexes": [0]}] * 2,
        [{"Name": "not/legal", "PartitionIndexes": [0]}],
    ):
        group.ask("OffsetFetch", {**group.fetch_body(topics), "RequireStable": True})


@fetches.conversation(since=2, every=True)
def all_topics(group: Group) -> None:
    offsets_only(group)
    group.commit({"PartitionIndex": 2})
    group.ask("OffsetFetch", group.fetch_body(None))


@fetches.conversation()
def an_empty_group_id(group: Group) -> None:
    group.id = ""
    offsets_only(group)
    group.fetch()


@fetches.conversation(since=8)
def several_groups(group: Group) -> None:
    offsets_only(group)
    names = (group.id, group.world.name("other"), group.id)
    group.ask("OffsetFetch", {"Groups": [{"GroupId": name, "Topics": None} for name in names]})


@fetches.conversation(since=9)
def member_epochs(group: Group) -> None:
    a = group.consumer()
    a.commit()
    for epoch in (-1, a.epoch - 1, a.epoch + 1, a.epoch):
        group.fetch(MemberId=a.id, MemberEpoch=epoch)
    group.fetch(MemberId=None, MemberEpoch=a.epoch)
    group.fetch(MemberId="", MemberEpoch=-1)


@fetches.conversation(since=9)
def offsets_are_deleted_with_their_topic(group: Group) -> None:
    offsets_only(group)
    group.world.call("DeleteTopics", 5, gone(group.world, group.topic))
    body = group.fetch_body(None)
    wait_until("no offsets", lambda: not group.call("OffsetFetch", body)["Groups"][0]["Topics"])
    group.fetch()


# ---- OffsetDelete ----

deletes = Rows("OffsetDelete")
deletes.request("an unknown group without topics", lambda g: {"GroupId": g.id})
deletes.request("an empty group ID", lambda g: {"GroupId": ""})
in_every_state(deletes, "one partition", lambda g: (g.delete_offsets(), g.fetch()))
deletes.play("an unknown topic of an unknown group",
             lambda g: g.delete_offsets(g.world.name("nowhere")))


@deletes.conversation()
def unknown_topics_and_partitions(group: Group) -> None:
    offsets_only(group)
    group.delete_offsets(group.world.name("nowhere"))
    group.delete_offsets(partitions=())
    group.delete_offsets(partitions=(0, 1, 9, -1))
    group.fetch()
    group.describe()


@deletes.conversation()
def a_classic_consumer_changes_its_subscription(group: Group) -> None:
    (a,) = group.stable(**consuming(group.topic))
    a.commit()
    group.delete_offsets()
    a.join(**consuming(group.world.name("other")))
    group.delete_offsets()
    group.fetch()


@deletes.conversation()
def a_classic_consumer_with_malformed_metadata(group: Group) -> None:
    offsets_only(group)
    Classic(group, "a", ProtocolType="consumer").join()
    group.delete_offsets()


@deletes.conversation()
def a_consumer_changes_its_subscription(group: Group) -> None:
    a = group.consumer()
    a.commit()
    a.heartbeat(SubscribedTopicNames=[group.world.name("other")])
    group.delete_offsets()
    group.fetch()
