"""ConsumerGroupHeartbeat (68): reconciliation, static members, regular expressions, and migration
from and to classic groups (KIP-848)."""

from typing import Any

from differential.group import (
    Classic,
    Consumer,
    Group,
    Rows,
    assignment,
    consuming,
    in_every_state,
    wait_until,
)
from differential.rows.topics import gone, grown

beats = Rows("ConsumerGroupHeartbeat")
beats.request("an unknown topic", lambda g: Consumer(g, "a").join_body(
    SubscribedTopicNames=[g.world.name("nowhere")]))


def first_heartbeat(name: str, since: int = 0, **fields: Any) -> None:
    fields = {"SubscribedTopicNames": ["nowhere"], **fields}
    beats.play(name, lambda g: (Consumer(g, "a").join(**fields), g.listed()), since=since)


for blank in ("", " "):
    for key in ("GroupId", "InstanceId", "RackId", "ServerAssignor"):
        first_heartbeat(f"{key} {blank!r}", **{key: blank})
first_heartbeat("an empty member ID", MemberId="")
first_heartbeat("a blank member ID", since=1, MemberId=" ")
first_heartbeat("no rebalance timeout", RebalanceTimeoutMs=-1)
first_heartbeat("null owned partitions", TopicPartitions=None)
first_heartbeat("owned partitions", TopicPartitions=[{"Partitions": [0]}])
first_heartbeat("no subscription", SubscribedTopicNames=None)
first_heartbeat("an empty subscription", SubscribedTopicNames=[])
first_heartbeat("an illegal topic name", SubscribedTopicNames=["not/legal"])
first_heartbeat("an unknown assignor", ServerAssignor="sticky")
first_heartbeat("epoch -3", MemberEpoch=-3)
first_heartbeat("epoch -2 without an instance ID", MemberEpoch=-2)
first_heartbeat("epoch 1 without a member ID", MemberEpoch=1, MemberId="")
for pattern in ("[", "(a", "a**", r"(a)\1", "(?=a)", "a{1001}"):
    first_heartbeat(f"the invalid regex {pattern}", since=1, SubscribedTopicRegex=pattern)
in_every_state(beats, "a new member", lambda g: (Consumer(g, "c").join(), g.listed()), since=1)
for epoch in (1, -1, -2):
    in_every_state(beats, f"an unknown member with epoch {epoch}", lambda g, e=epoch: Consumer(
        g, "c").heartbeat(MemberEpoch=e, InstanceId="nobody" if e == -2 else None), since=1)


@beats.conversation()
def partitions_move_after_they_are_revoked(group: Group) -> None:
    a, b = Consumer(group, "a"), Consumer(group, "b")
    a.join()
    a.acknowledge()
    a.heartbeat()
    b.join()
    b.heartbeat()
    group.describe_consumers()
    owned = a.assigned
    a.heartbeat()
    a.heartbeat(TopicPartitions=owned)
    a.commit()
    b.heartbeat()
    group.describe_consumers()
    a.acknowledge()
    b.heartbeat()
    b.acknowledge()
    group.describe_consumers()
    a.leave()
    group.describe_consumers()
    b.heartbeat()
    b.leave()
    group.describe_consumers()
    Consumer(group, "c").join()


@beats.conversation()
def the_uniform_assignor_is_the_default(group: Group) -> None:
    members = [Consumer(group, name, ServerAssignor=None) for name in "abc"]
    with group.setup():
        for member in members:
            member.join()
        for member in members * 3:
            member.acknowledge()
    shares = [[p for topic in each.assigned for p in topic["Partitions"]] for each in members]
    (described,) = group.call("ConsumerGroupDescribe", {"GroupIds": [group.id]})["Groups"]
    group.record("result", {**described, "Members": None, "sizes": sorted(map(len, shares)),
                            "partitions": sorted(sum(shares, []))})


@beats.conversation()
def a_full_heartbeat_returns_the_assignment(group: Group) -> None:
    a = group.consumer()
    a.acknowledge(RebalanceTimeoutMs=60_000, SubscribedTopicNames=[group.topic])
    a.acknowledge(SubscribedTopicNames=[group.topic])
    a.heartbeat(RackId="rack")
    a.heartbeat(ServerAssignor="uniform")
    group.describe_consumers()


@beats.conversation()
def wrong_epochs(group: Group) -> None:
    a = group.consumer()
    everything = a.assigned
    a.heartbeat(MemberEpoch=a.epoch + 1)
    group.consumer("b")
    previous = a.epoch
    a.heartbeat()
    a.acknowledge()
    # The previous epoch is accepted after a lost response, if the member owns nothing more.
    a.heartbeat(MemberEpoch=previous)
    a.heartbeat(MemberEpoch=previous, TopicPartitions=everything)
    a.acknowledge(MemberEpoch=previous)
    a.join()
    group.describe_consumers()


@beats.conversation()
def the_subscription_changes(group: Group) -> None:
    other = group.world.topic("other", partitions=2)
    a = group.consumer()
    for names in ([group.topic, other], [other, group.topic], [other], []):
        a.heartbeat(SubscribedTopicNames=names)
        a.acknowledge()
    group.describe_consumers()


@beats.conversation(since=1)
def the_topic_grows_and_is_deleted(group: Group) -> None:
    a = group.consumer()
    for api, version, body in (("CreatePartitions", 3, grown(group.topic, 6)),
                               ("DeleteTopics", 5, gone(group.world, group.topic))):
        group.world.call(api, version, body)
        group.world.settled()
        a.heartbeat()
        a.acknowledge()
        group.describe_consumers()


@beats.conversation(since=1)
def the_topic_is_created_later(group: Group) -> None:
    a = group.consumer(SubscribedTopicNames=[group.world.name("later")])
    group.world.topic("later")
    group.world.settled()
    a.heartbeat()


@beats.conversation(since=1)
def a_member_misses_the_rebalance_timeout(group: Group) -> None:
    a = group.consumer(RebalanceTimeoutMs=1_000)
    b = group.consumer("b")
    a.heartbeat()
    with group.setup():
        wait_until("an assignment", lambda: b.heartbeat() and b.assigned)
    a.acknowledge()
    group.describe_consumers()


@beats.conversation()
def a_static_member_restarts(group: Group) -> None:
    old = group.consumer(InstanceId="instance")
    new = Consumer(group, "b", InstanceId="instance")
    new.join()
    new.heartbeat(MemberEpoch=old.epoch, InstanceId="instance")
    old.heartbeat(InstanceId="nobody")
    epoch = old.epoch
    old.leave(-2)
    group.describe_consumers()
    old.commit(GenerationIdOrMemberEpoch=epoch)
    new.join()
    old.heartbeat(MemberEpoch=epoch, InstanceId="instance")
    old.heartbeat(MemberEpoch=epoch)
    old.leave()
    group.describe_consumers()
    new.leave()
    group.describe_consumers()


@beats.conversation(since=1)
def a_static_member_keeps_its_share_while_it_is_away(group: Group) -> None:
    group.consumer(InstanceId="instance").leave(-2)
    b = Consumer(group, "b")
    b.join()
    b.heartbeat()
    again = Consumer(group, "a2", InstanceId="instance")
    again.join()
    again.acknowledge()
    b.heartbeat()


@beats.conversation(since=1)
def a_regex_matches_whole_names(group: Group) -> None:
    """Kafka resolves a regex in the background, so only the outcome is compared."""
    for word in ("ba", "bad", "named"):
        name = group.world.topic(word)
    group.world.settled()
    regex = name.replace("named", "b.")
    a = Consumer(group, "a", SubscribedTopicNames=[name], SubscribedTopicRegex=regex)
    with group.setup():
        a.join()
        wait_until("two topics", lambda: a.acknowledge() and len(a.assigned) >= 2)
    group.record("assignment", {"Topics": a.assigned})
    group.delete_offsets(name.replace("named", "ba"))
    group.delete_offsets(name.replace("named", "bad"))
    a.heartbeat(SubscribedTopicRegex="[")
    with group.setup():
        a.heartbeat(SubscribedTopicRegex="")
        a.acknowledge()
    group.record("assignment", {"Topics": a.assigned})


def classic_consumer(group: Group, static: bool = False) -> Classic:
    """Sets up a stable classic group whose only member owns every partition."""
    a = Classic(group, "a", static, **consuming(group.topic))
    with group.setup():
        a.join()
        a.sync(Assignments=[{"MemberId": a.id, "Assignment": assignment(group.topic, range(4))}])
    return a


@beats.conversation()
def upgrade_and_downgrade(group: Group) -> None:
    a, b = classic_consumer(group), Consumer(group, "b")
    a.commit()
    b.join()
    group.describe_consumers()
    group.describe()
    a.heartbeat()
    a.commit()
    a.join()
    a.sync()
    a.heartbeat()
    b.heartbeat()
    b.acknowledge()
    group.describe_consumers()
    b.leave()
    group.listed()
    group.describe_consumers()
    a.heartbeat()
    a.join()
    group.fetch()


@beats.conversation(since=1)
def a_cooperative_classic_member_revokes_in_two_rounds(group: Group) -> None:
    a, b = classic_consumer(group), Consumer(group, "b")
    b.join()
    for owned in (range(4), range(2)):
        a.heartbeat()
        a.join(**consuming(group.topic, owned))
        a.sync()
        b.heartbeat()
    a.heartbeat()


@beats.conversation(since=1)
def a_classic_member_joins_a_consumer_group(group: Group) -> None:
    # The range assignor sorts by member ID, and "~" sorts after every generated one.
    b = group.consumer("~b")
    Classic(group, "c").try_join()
    a = Classic(group, "a", **consuming(group.topic))
    a.join()
    a.sync(GenerationId=a.generation + 1)
    a.sync(ProtocolType="consumer", ProtocolName="y")
    a.sync()
    a.heartbeat()
    a.heartbeat(GenerationId=a.generation + 1)
    a.commit(GenerationIdOrMemberEpoch=a.generation - 1)
    Classic(group, "b").heartbeat(MemberId=b.id, GenerationId=b.epoch)
    b.heartbeat()
    b.acknowledge()
    a.heartbeat()
    a.join()
    a.sync()
    a.leave()
    group.describe_consumers()


@beats.conversation(since=1)
def a_static_member_changes_protocol_twice(group: Group) -> None:
    old = classic_consumer(group, static=True)
    new = Consumer(group, "b", InstanceId=old.instance)
    new.join()
    old.heartbeat()
    group.describe_consumers()
    new.leave(-2)
    again = Classic(group, "a", static=True, **consuming(group.topic))
    again.join()
    again.sync()
    again.heartbeat()
    group.describe()


@beats.conversation(since=1)
def an_upgrade_interrupts_a_classic_rebalance(group: Group) -> None:
    classic_consumer(group)
    b = Classic(group, "b", **consuming(group.topic))
    join = b.start_join()
    group.wait_for("PreparingRebalance", 2)
    Consumer(group, "c").join()
    b.finish_join(join)


@beats.conversation(since=1)
def malformed_classic_metadata_prevents_an_upgrade(group: Group) -> None:
    # Only the assignment is malformed.
    (a,) = group.stable(**consuming(group.topic))
    Consumer(group, "b").join()
    a.heartbeat()


@beats.conversation(since=1)
def empty_groups_change_type_and_keep_their_offsets(group: Group) -> None:
    a = group.consumer()
    a.commit()
    a.leave()
    b = Classic(group, "b")
    b.join()
    group.listed()
    b.leave()
    Consumer(group, "c").join()
    group.listed()
    group.fetch()
