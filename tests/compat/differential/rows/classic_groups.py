"""JoinGroup (11), Heartbeat (12), LeaveGroup (13), SyncGroup (14)."""

from typing import Any

from differential.group import (
    COMPLETING,
    PREPARING,
    Classic,
    Group,
    Rows,
    completing,
    in_every_state,
    preparing,
    protocols,
)

# ---- JoinGroup ----

joins = Rows("JoinGroup")
joins.request("a new member", lambda g: Classic(g, "a").join_body())


def first_join(name: str, since: int = 0, **fields: Any) -> None:
    joins.play(name, lambda g: (Classic(g, "a", **fields).join(), g.describe()), since=since)


first_join("an empty group ID", GroupId="")
for timeout in (-1, 5_999, 6_000, 1_800_000, 1_800_001):
    first_join(f"session timeout {timeout}", SessionTimeoutMs=timeout)
first_join("no protocols", Protocols=[])
first_join("an empty protocol type", ProtocolType="")
first_join("several protocols", Protocols=protocols("y", "x"))
first_join("a consumer with malformed metadata", ProtocolType="consumer")
first_join("a reason", since=8, Reason="because")
in_every_state(joins, "an unknown member",
               lambda g: (Classic(g, "c").try_join(MemberId="nobody"), g.listed()))
in_every_state(joins, "an unknown static member",
               lambda g: Classic(g, "c", static=True).try_join(MemberId="nobody"), since=9)


@joins.conversation(every=True)
def two_members_join_and_leave(group: Group) -> None:
    a, b = Classic(group, "a"), Classic(group, "b")
    a.join()
    a.sync(a)
    a.heartbeat()
    join = b.start_join()
    group.wait_for(PREPARING, 2)
    a.heartbeat()
    a.join()
    b.finish_join(join)
    sync = b.start("SyncGroup", b.sync_body())
    a.sync(a, b)
    b.finish("SyncGroup", sync)
    group.describe()
    a.leave()
    b.heartbeat()
    b.join()
    b.sync(b)
    b.leave()
    group.describe()
    Classic(group, "c", ProtocolType="another").join()


@joins.conversation()
def incompatible_members(group: Group) -> None:
    (a,) = group.stable()
    Classic(group, "b", ProtocolType="another").try_join()
    Classic(group, "c", Protocols=protocols("y")).try_join()
    Classic(group, "d", Protocols=[]).try_join()
    a.try_join(ProtocolType="another")
    a.try_join(Protocols=protocols("y"))
    a.heartbeat()


@joins.conversation()
def the_members_vote_for_a_protocol(group: Group) -> None:
    (a,) = group.stable(Protocols=protocols("z", "x", "y"))
    b = Classic(group, "b", Protocols=protocols("y", "x", metadata=b"b"))
    c = Classic(group, "c", Protocols=protocols("w", "y", "x", metadata=b"c"))
    join = b.start_join()
    group.wait_for(PREPARING, 2)
    other = c.start_join()
    group.wait_for(PREPARING, 3)
    a.join()
    b.finish_join(join)
    c.finish_join(other)


@joins.conversation()
def rejoining_a_stable_group(group: Group) -> None:
    a, b = group.stable("ab")
    b.join()
    a.heartbeat()
    # The leader always starts a rebalance; a follower does if its metadata has changed.
    group.rebalance(a, b)
    a.sync(a, b)
    b.join_fields["Protocols"] = protocols("x", metadata=b"changed")
    group.rebalance(b, a)


@joins.conversation()
def rejoining_before_the_assignment(group: Group) -> None:
    a = completing(group)
    a.join()
    a.join(Protocols=protocols("x", metadata=b"changed"))


@joins.conversation(since=1)
def a_member_misses_the_rebalance_timeout(group: Group) -> None:
    (a,) = group.stable(RebalanceTimeoutMs=2_000)
    Classic(group, "b", RebalanceTimeoutMs=2_000).join()
    a.heartbeat()


@joins.conversation(since=9)
def a_static_member_misses_the_rebalance_timeout(group: Group) -> None:
    (a,) = group.stable(static=True, RebalanceTimeoutMs=2_000)
    Classic(group, "b", RebalanceTimeoutMs=2_000).join()
    a.heartbeat()


@joins.conversation(since=4)
def a_pending_member(group: Group) -> None:
    a = Classic(group, "a")
    a.try_join()
    group.describe()
    a.heartbeat()
    a.sync()
    a.leave()
    a.try_join()


@joins.conversation(since=9)
def a_pending_member_delays_the_rebalance_until_it_leaves(group: Group) -> None:
    (a,) = group.stable()
    b = Classic(group, "b")
    b.try_join()
    join = a.start_join()
    group.wait_for(PREPARING, 1)
    b.leave()
    a.finish_join(join)


@joins.conversation(since=9)
def a_member_leaves_while_it_waits(group: Group) -> None:
    (a,) = group.stable()
    b = Classic(group, "b")
    join = b.start_join()
    group.wait_for(PREPARING, 2)
    b.leave()
    b.finish_join(join)
    a.join()


@joins.conversation(since=5, every=True)
def static_members_restart_without_a_rebalance(group: Group) -> None:
    for old in group.stable("ab", static=True):
        new = Classic(group, old.name, static=True)
        response = new.join()
        group.record("IDs", {"is new": new.id != old.id, "leads": response["Leader"] == new.id})
        new.sync()
        new.heartbeat()
        old.heartbeat()
        old.sync()
        old.commit()
        old.try_join()
        old.leave()
    group.describe()


@joins.conversation(since=5)
def a_static_member_restarts_with_other_metadata(group: Group) -> None:
    a, _ = group.stable("ab", static=True)
    Classic(group, "b", static=True, Protocols=protocols("x", metadata=b"changed")).join()
    a.heartbeat()
    group.describe()


@joins.conversation(since=5)
def a_static_member_restarts_with_another_protocol(group: Group) -> None:
    a, _ = group.stable("ab", static=True, Protocols=protocols("x", "y"))
    group.rebalance(Classic(group, "b", static=True, Protocols=protocols("y")), a)


@joins.conversation(since=5)
def a_static_member_is_fenced_while_it_waits(group: Group) -> None:
    (a,) = group.stable(static=True)
    old, new = Classic(group, "b", static=True), Classic(group, "b", static=True)
    join = old.start_join()
    group.wait_for(PREPARING, 2)
    other = new.start_join()
    old.finish_join(join)
    a.join()
    new.finish_join(other)


@joins.conversation(since=5)
def a_static_member_restarts_before_the_assignment(group: Group) -> None:
    Classic(group, "a", static=True).join()
    Classic(group, "a", static=True).join()


# ---- SyncGroup ----

syncs = Rows("SyncGroup")
syncs.request("the leader", lambda g: (a := completing(g)).sync_body(a))
syncs.request("an empty group ID", lambda g: Classic(g, "a").sync_body(GroupId=""))
in_every_state(syncs, "an unknown member", lambda g: Classic(g, "c").sync(MemberId="nobody"))
syncs.play("during a rebalance", lambda g: preparing(g).sync())
syncs.play("no assignments", lambda g: (completing(g).sync(), g.describe()))


@syncs.conversation(every=True)
def a_follower_waits_for_the_leader(group: Group) -> None:
    a, b = group.stable("ab")
    with group.setup():
        group.rebalance(a, b)
    sync = b.start("SyncGroup", b.sync_body(b))
    a.sync(a, b)
    b.finish("SyncGroup", sync)
    b.sync()
    a.sync()


@syncs.conversation()
def wrong_fields(group: Group) -> None:
    a = completing(group)
    for generation in (-1, 0, 2):
        a.sync(a, GenerationId=generation)
    a.sync(a, GroupInstanceId="nobody")
    for wrong in ("another", None):
        a.sync(a, ProtocolType=wrong)
        a.sync(a, ProtocolName=wrong)
    a.sync(a)


@syncs.conversation()
def the_assignment_omits_a_member_and_names_a_stranger(group: Group) -> None:
    a, b = group.stable("ab")
    with group.setup():
        group.rebalance(a, b)
    a.sync(a, Classic(group, "stranger"))
    b.sync()
    group.describe()


@syncs.conversation()
def the_leader_leaves_before_the_assignment(group: Group) -> None:
    a, b = group.stable("ab")
    with group.setup():
        group.rebalance(a, b)
    sync = b.start("SyncGroup", b.sync_body())
    a.leave()
    b.finish("SyncGroup", sync)


@syncs.conversation(since=5)
def a_member_that_never_syncs_is_removed(group: Group) -> None:
    a = Classic(group, "a", RebalanceTimeoutMs=1_000)
    a.join()
    group.wait_for("Empty", 0)
    a.sync(a)


# ---- Heartbeat ----

beats = Rows("Heartbeat")
beats.request("a stable member", lambda g: g.stable()[0].heartbeat_body())
beats.request("an empty group ID", lambda g: Classic(g, "a").heartbeat_body(GroupId=""))
in_every_state(beats, "an unknown member", lambda g: Classic(g, "c").heartbeat(MemberId="nobody"))
beats.play("during a rebalance", lambda g: preparing(g).heartbeat(), every=True)
beats.play("before the assignment", lambda g: completing(g).heartbeat())


@beats.conversation()
def wrong_generations_and_instances(group: Group) -> None:
    a, b = group.stable("ab", static=True)
    for generation in (-1, 1, 3):
        a.heartbeat(GenerationId=generation)
    for instance in (None, "nobody", b.instance):
        a.heartbeat(GroupInstanceId=instance)
    a.heartbeat(MemberId="")


@beats.conversation(since=4)
def the_session_expires(group: Group) -> None:
    (a,) = group.stable(SessionTimeoutMs=6_000)
    group.wait_for("Empty", 0)
    a.heartbeat()
    Classic(group, "b").join()
    group.wait_for(COMPLETING, 1)


# ---- LeaveGroup ----

leaves = Rows("LeaveGroup")
leaves.request("the only member", lambda g: g.stable()[0].leave_body())
leaves.request("an empty group ID", lambda g: {**Classic(g, "a").leave_body(), "GroupId": ""})
in_every_state(leaves, "an unknown member", lambda g: Classic(g, "c").leave(MemberId="nobody"))
leaves.play("an empty member ID", lambda g: g.stable()[0].leave(MemberId=""))
leaves.play("no members", lambda g: (g.stable(), g.ask("LeaveGroup", {"GroupId": g.id})), since=3)
leaves.play("twice", lambda g: [member.leave() for member in g.stable() * 2], every=True)


@leaves.conversation(since=3, every=True)
def several_static_members(group: Group) -> None:
    a, b, c = group.stable("abc", static=True)
    members = [
        {"MemberId": "", "GroupInstanceId": a.instance},
        {"MemberId": "wrong", "GroupInstanceId": b.instance},
        {"MemberId": c.id, "GroupInstanceId": None, "Reason": "because"},
        {"MemberId": "nobody", "GroupInstanceId": "nobody"},
    ]
    group.ask("LeaveGroup", {"GroupId": group.id, "Members": members})
    group.describe()
    b.heartbeat()


@leaves.conversation()
def members_of_a_consumer_group(group: Group) -> None:
    a = group.consumer()
    group.consumer("b", InstanceId="instance-b")
    Classic(group, "a").leave(MemberId=a.id)
    Classic(group, "b", static=True).leave(MemberId="wrong")
    Classic(group, "b", static=True).leave()
    group.describe_consumers()
