"""ShareGroupHeartbeat (76), ShareGroupDescribe (77), ShareFetch (78), ShareAcknowledge (79), the
share state APIs (83-87) and the share offset APIs (90-92)."""

from functools import partial

from differential.share import (
    ACCEPT,
    CLOSE,
    GAP,
    OPEN,
    REJECT,
    RELEASE,
    RENEW,
    Fields,
    Member,
    Queue,
    Rows,
)
from differential.world import UNKNOWN_ID

# ---- ShareGroupHeartbeat and ShareGroupDescribe ----

beats = Rows("ShareGroupHeartbeat")
beats.request("an unknown group", lambda q: Member(q).heartbeat_body(MemberEpoch=1))
beats.request("a stable member", lambda q: q.member().heartbeat_body())
beats.request("an unknown topic", lambda q: Member(q).heartbeat_body(
    SubscribedTopicNames=[q.world.name("nowhere")]))
for name, changes in {
    "leaving": {"MemberEpoch": CLOSE},
    "epoch -2": {"MemberEpoch": -2},
    "a future epoch": {"MemberEpoch": 99},
    "an unknown member": {"MemberId": "unknown"},
    "an empty member ID": {"MemberId": ""},
    "an empty group ID": {"GroupId": ""},
    "an empty rack": {"RackId": ""},
    "joining without topics": {"MemberId": "new", "MemberEpoch": 0},
}.items():
    beats.request(name, lambda q, c=changes: q.member().heartbeat_body(**c))


def with_offsets(queue: Queue) -> str:
    """Makes the group a classic group."""
    partitions = [{"PartitionIndex": 0, "CommittedOffset": 0}]
    body = {"GroupId": queue.id, "Topics": [{"Name": queue.topic, "Partitions": partitions}]}
    queue.world.call("OffsetCommit", 8, body)
    return queue.id


beats.request("a classic group", lambda q: Member(q).heartbeat_body(
    GroupId=with_offsets(q), SubscribedTopicNames=[q.topic]))


@beats.conversation
def the_other_group_apis(queue: Queue) -> None:
    member, world = queue.member(), queue.world
    world.also("ListGroups", 5, {"TypesFilter": ["share"]})
    world.also("DescribeGroups", 6, {"Groups": [queue.id]})
    world.also("ConsumerGroupDescribe", 1, {"GroupIds": [queue.id]})
    world.also("DeleteGroups", 2, {"GroupsNames": [queue.id]})
    queue.call("ShareGroupHeartbeat", member.heartbeat_body(MemberEpoch=CLOSE))
    world.also("DeleteGroups", 2, {"GroupsNames": [queue.id]})
    queue.ask("ShareGroupDescribe", {"GroupIds": [queue.id]})


describes = Rows("ShareGroupDescribe")
describes.request("an unknown group", lambda q: {"GroupIds": [q.id]})
describes.request("a stable group", lambda q: q.member() and {
    "GroupIds": [q.id], "IncludeAuthorizedOperations": True})
describes.request("an empty group", lambda q: {"GroupIds": [q.emptied().id]})
describes.request("a classic group", lambda q: {"GroupIds": [with_offsets(q)]})
describes.request("an empty group ID", lambda q: {"GroupIds": [""]})
describes.request("no groups", lambda q: {"GroupIds": []})

# ---- ShareFetch and ShareAcknowledge ----

fetches, acknowledges = Rows("ShareFetch"), Rows("ShareAcknowledge")
fetches.request("without a session", lambda q: Member(q).fetch_body(ShareSessionEpoch=1))
fetches.request("from the start", lambda q: q.member().fetch_body())
fetches.request("two records", lambda q: q.member().fetch_body(MaxRecords=2, BatchSize=2))
fetches.request("a wrong session epoch", lambda q: q.holder().fetch_body(ShareSessionEpoch=7))
fetches.request("acknowledgements that open a session",
                lambda q: q.member().fetch_body((0, 0, [ACCEPT])))
fetches.request("closing no session", lambda q: q.member().fetch_body(ShareSessionEpoch=CLOSE))
fetches.request("an unknown topic", lambda q: q.member().fetch_body(
    MaxWaitMs=0, Topics=[{"TopicId": UNKNOWN_ID, "Partitions": [{}]}]))
fetches.request("an unknown partition", lambda q: q.member().fetch_body(
    MaxWaitMs=0, Topics=[{"TopicId": q.topic_id, "Partitions": [{"PartitionIndex": 5}]}]))
fetches.play("another member holds the records",
             lambda q: q.holder() and q.member().fetch_nothing())
fetches.play("with acknowledgements", lambda q: q.holder().fetch_nothing((0, 4, [ACCEPT])))


@fetches.conversation
def the_delivery_count_limit(queue: Queue) -> None:
    member = queue.holder()
    # The fourth delivery has half of the records, and the fifth has one.
    for last in (4, 4, 4, 1, 0):
        member.acknowledge((0, last, [RELEASE]))
        member.fetch()


@fetches.conversation
def a_closed_session_releases_its_records(queue: Queue) -> None:
    member = queue.holder()
    member.acknowledge((0, 0, [ACCEPT]), ShareSessionEpoch=CLOSE)
    queue.member().fetch()
    member.fetch()


fetches.play("no bytes", lambda q: q.member().fetch_nothing(MaxBytes=0, MinBytes=0))

RENEWAL = {"IsRenewAck": True, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}
newer_fetches = Rows("ShareFetch", since=2)
newer_fetches.request("a renewal", lambda q: q.holder().fetch_body((0, 4, [RENEW]), **RENEWAL))
newer_fetches.request("a renewal that asks for records", lambda q: q.holder().fetch_body(
    (0, 4, [RENEW]), IsRenewAck=True))


@newer_fetches.conversation
def a_record_limit(queue: Queue) -> None:
    member = queue.member()
    for count in (2, 1, 5):
        member.fetch(ShareAcquireMode=1, MaxRecords=count, BatchSize=1)


acknowledges.request("without a session", lambda q: Member(q).acknowledge_body(
    (0, 0, [ACCEPT]), ShareSessionEpoch=1))
for epoch in (OPEN, 7):
    acknowledges.request(f"session epoch {epoch}", lambda q, e=epoch: q.holder().acknowledge_body(
        (0, 0, [ACCEPT]), ShareSessionEpoch=e))


def then_release(queue: Queue, batches: list[tuple[int, int, list[int]]]) -> None:
    """Releases the last record after these acknowledgements, and fetches what is available."""
    member = queue.holder()
    member.acknowledge(*batches)
    member.acknowledge((4, 4, [RELEASE]))
    member.fetch()


for name, batches in {
    "accepting": [(0, 3, [ACCEPT])],
    "releasing": [(0, 3, [RELEASE])],
    "rejecting": [(0, 3, [REJECT])],
    "a type for each record": [(0, 3, [ACCEPT, RELEASE, REJECT, GAP])],
    "too few types": [(0, 3, [ACCEPT, RELEASE])],
    "no types": [(0, 3, [])],
    "type 9": [(0, 3, [9])],
    "a renewal without its flag": [(0, 3, [RENEW])],
    "the last offset before the first": [(3, 1, [RELEASE])],
    "overlapping batches": [(0, 2, [RELEASE]), (1, 3, [RELEASE])],
    "after the records in flight": [(7, 8, [ACCEPT])],
    "partly after the records in flight": [(0, 8, [ACCEPT])],
}.items():
    acknowledges.play(name, partial(then_release, batches=batches))


@acknowledges.conversation
def twice(queue: Queue) -> None:
    member = queue.holder()
    for offset in (4, 4, 0, 0):
        member.acknowledge((offset, offset, [ACCEPT]))


@acknowledges.conversation
def the_records_of_another_member(queue: Queue) -> None:
    holder, other = queue.holder(), queue.member()
    queue.call("ShareFetch", other.fetch_body(MaxWaitMs=0))
    other.acknowledge((0, 4, [ACCEPT]))
    holder.acknowledge((0, 4, [ACCEPT]))


@Rows("ShareAcknowledge", since=2).conversation
def renewals(queue: Queue) -> None:
    member = queue.holder()
    member.acknowledge((0, 3, [RENEW, ACCEPT, RENEW, RENEW]), IsRenewAck=True)
    member.acknowledge((1, 1, [RENEW]), IsRenewAck=True)
    member.acknowledge((0, 0, [ACCEPT]))


@Rows("ShareAcknowledge", since=2).conversation
def a_group_without_renewals(queue: Queue) -> None:
    queue.configure("share.renew.acknowledge.enable", "false")
    queue.holder().acknowledge((0, 4, [RENEW]), IsRenewAck=True)


# ---- The share state APIs ----

INITIALIZE, READ, WRITE, DELETE, SUMMARIZE = (
    "InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState",
    "DeleteShareGroupState", "ReadShareGroupStateSummary",
)
AVAILABLE, ACKNOWLEDGED = 0, 2
STATE_FIELDS: dict[str, Fields] = {
    INITIALIZE: {"StateEpoch": 3, "StartOffset": 1},
    READ: {},
    WRITE: {"StateEpoch": 2, "StartOffset": 1, "StateBatches": [
        {"FirstOffset": 1, "LastOffset": 2, "DeliveryState": AVAILABLE, "DeliveryCount": 1},
        {"FirstOffset": 3, "LastOffset": 4, "DeliveryState": ACKNOWLEDGED, "DeliveryCount": 2},
    ]},
    DELETE: {},
    SUMMARIZE: {},
}


def on_state(queue: Queue, changes: Fields, first: str | None = None) -> None:
    """Sends the row's request, or after `first`, for an initialized state, and reads the state."""
    queue.call(INITIALIZE, queue.partition(StateEpoch=2, StartOffset=0))
    if first:
        queue.call(first, queue.partition(LeaderEpoch=4))
    queue.ask(queue.world.api, queue.partition(**STATE_FIELDS[queue.world.api] | changes))
    queue.ask(READ, queue.partition(LeaderEpoch=4))


for api, fields in STATE_FIELDS.items():
    rows = Rows(api)
    rows.request("an uninitialized state", lambda q, f=fields: q.partition(**f))
    rows.play("an initialized state", partial(on_state, changes={}))
    rows.request("an empty group ID", lambda q, f=fields: q.partition(**f) | {"GroupId": ""})
    rows.request("no topics", lambda q: q.partition() | {"Topics": []})
    rows.request("a negative partition", lambda q, f=fields: q.partition(**f, Partition=-1))
    if api in (INITIALIZE, WRITE):
        rows.play("an old state epoch", partial(on_state, changes={"StateEpoch": 1}))
    if api in (READ, WRITE):
        rows.play("an old leader epoch", partial(on_state, changes={"LeaderEpoch": 3}, first=READ))

# ---- The share offset APIs ----


def offsets(queue: Queue, topic: str | None) -> Fields:
    topics = None if topic is None else [{"TopicName": topic, "Partitions": [0]}]
    return {"Groups": [{"GroupId": queue.id, "Topics": topics}]}


def alteration(queue: Queue, topic: str, partition: int = 0) -> Fields:
    partitions = [{"PartitionIndex": partition, "StartOffset": 4}]
    return {"GroupId": queue.id, "Topics": [{"TopicName": topic, "Partitions": partitions}]}


def deletion(queue: Queue, topic: str) -> Fields:
    return {"GroupId": queue.id, "Topics": [{"TopicName": topic}]}


for api, body in {
    "DescribeShareGroupOffsets": offsets, "AlterShareGroupOffsets": alteration,
    "DeleteShareGroupOffsets": deletion,
}.items():
    rows = Rows(api)
    rows.request("an unknown group", lambda q, b=body: b(q, q.topic))
    rows.request("a group with a member", lambda q, b=body: q.member() and b(q, q.topic))
    rows.request("an unknown topic", lambda q, b=body: b(q.emptied(), q.world.name("nowhere")))
    rows.request("a classic group", lambda q, b=body: with_offsets(q) and b(q, q.topic))
    rows.play("an empty group", lambda q, a=api, b=body: (
        q.ask(a, b(q.emptied(), q.topic)), q.ask("DescribeShareGroupOffsets", offsets(q, None))))


@Rows("AlterShareGroupOffsets").conversation
def delivery_resumes_at_the_new_offset(queue: Queue) -> None:
    queue.ask("AlterShareGroupOffsets", alteration(queue.emptied(), queue.topic))
    queue.member().fetch()


@Rows("DescribeShareGroupOffsets", since=1).conversation
def lag_omits_finished_records(queue: Queue) -> None:
    queue.holder().acknowledge((1, 3, [ACCEPT, RELEASE, REJECT]))
    queue.ask("DescribeShareGroupOffsets", offsets(queue, None))
    queue.ask(SUMMARIZE, queue.partition())
