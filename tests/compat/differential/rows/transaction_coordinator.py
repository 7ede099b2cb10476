"""InitProducerId (22) with a transactional ID, AddPartitionsToTxn (24), AddOffsetsToTxn (25),
EndTxn (26), DescribeTransactions (65), ListTransactions (66)."""

from collections.abc import Callable

from differential.batch import batch
from differential.group import wait_until
from differential.rows import configs, produce, reading, topics
from differential.rows.table import table
from differential.transaction import Producer, Rows, Script
from differential.world import World


def with_each_identity(send: Callable[..., object]) -> Script:
    """Sends the request with each wrong identity and then the right one, and shows the effects."""

    def script(producer: Producer) -> None:
        for wrong in producer.wrong_identities():
            send(producer, **wrong)
        producer.describe()
        send(producer)
        producer.describe()

    return script


# ---- InitProducerId ----

inits = Rows("InitProducerId", "transactions: ")
inits.play("each call bumps the epoch", lambda p: (p.init(), p.init(), p.describe()), every=True)
for timeout in (-1, 1, 900_000, 900_001):
    inits.play(f"timeout {timeout}", lambda p, ms=timeout: (
        p.init(TransactionTimeoutMs=ms), p.describe()), since=5)
inits.play("a new timeout", lambda p: (p.ready().init(TransactionTimeoutMs=70_000), p.describe()))
inits.play("a bad timeout changes nothing", lambda p: (
    p.ready().write().init(TransactionTimeoutMs=0), p.describe()))
inits.in_every_state("a successor", lambda p: (p.init(), p.describe(), p.init(), p.describe()),
                     both=True, since=5)
inits.in_every_state("the producer itself", with_each_identity(
    lambda p, **wrong: p.init(**p.identity(**wrong))), since=3)


@inits.conversation(since=3)
def a_retried_epoch_bump(producer: Producer) -> None:
    before = producer.ready().identity()
    for _ in range(2):
        producer.init(**before)
    producer.init(**producer.identity())
    producer.init(**before)
    producer.describe()


@inits.conversation(both=True, since=4)
def a_retried_epoch_bump_that_aborts(producer: Producer) -> None:
    before = producer.ready().write().identity()
    for _ in range(3):
        producer.init(**before)
        producer.describe()
    producer.fetch()


# ---- AddPartitionsToTxn ----

adds = Rows("AddPartitionsToTxn")
adds.request("two partitions", lambda p: p.ready().add_body([0, 1]))
adds.in_every_state("each identity", with_each_identity(lambda p, **who: p.add([1], **who)))
adds.in_every_state("verify only", with_each_identity(
    lambda p, **who: p.add([0, 1], verify=True, **who)), since=4)
adds.play("again and more", lambda p: (p.ready().add(), p.add(), p.add([0, 1]), p.describe()))
adds.play("an old epoch", lambda p: p.ready().add(ProducerEpoch=0), every=True)
adds.play("an empty ID", lambda p: p.ready().add(TransactionalId=""))
adds.play("no topics", lambda p: (p.ready().add(topics=[]), p.describe()))
adds.play("no partitions", lambda p: (p.ready().add([]), p.describe()))
adds.play("a partition twice", lambda p: (p.ready().add([0, 0]), p.describe()))
adds.play("unknown partitions", lambda p: (p.ready().add([0, 2, -1]), p.describe()))
adds.play("verify an unknown partition", lambda p: p.ready().write().add([0, 2], verify=True),
          since=4)


@adds.conversation()
def unknown_topics(producer: Producer) -> None:
    names = (producer.topic, producer.world.name("nowhere"), "not/legal")
    producer.ready().add(topics=[{"Name": name, "Partitions": [0]} for name in names])
    producer.describe()


@adds.conversation(since=4)
def several_transactions(producer: Producer) -> None:
    other, third = producer.ready().other(), producer.other("third")
    bodies = (producer.add_body(), other.add_body(verify=True), third.add_body(ProducerEpoch=0))
    producer.ask("AddPartitionsToTxn",
                 {"Transactions": [body["Transactions"][0] for body in bodies]})
    producer.describe()
    other.describe()


# ---- AddOffsetsToTxn ----

groups = Rows("AddOffsetsToTxn")
groups.request("a group", lambda p: p.ready().add_offsets_body())
groups.in_every_state("each identity", with_each_identity(Producer.add_offsets), since=3)
groups.play("an old epoch", lambda p: p.ready().add_offsets(ProducerEpoch=0), every=True)
groups.play("twice", lambda p: (p.ready().add_offsets(), p.add_offsets(), p.describe()))
groups.play("an empty ID", lambda p: p.ready().add_offsets(TransactionalId=""))
groups.play("an empty group ID", lambda p: (p.ready().add_offsets(GroupId=""), p.describe()))

# ---- EndTxn ----

ends = Rows("EndTxn")
ends.request("commit", lambda p: p.ready().write().identity(Committed=True))
ends.play("an old epoch", lambda p: p.ready().write().end(True, ProducerEpoch=0), every=True)
ends.play("an empty ID", lambda p: p.ready().end(True, TransactionalId=""))


def end_rows(word: str, commit: bool) -> None:
    def retried(producer: Producer) -> None:
        before = producer.ready().write().identity()
        for result in (commit, commit, not commit):
            producer.end(result, **before)
        producer.describe()
        producer.fetch()
        producer.producers()

    def retried_late(producer: Producer) -> None:
        before = producer.ready().identity()
        producer.transaction(commit).write().end(commit, **before)
        producer.describe()

    ends.play(f"{word}, retried and then reversed", retried, every=True)
    ends.play(f"{word}, retried during the next transaction", retried_late, since=4)
    ends.in_every_state(f"{word} with each identity",
                        with_each_identity(lambda p, **who: p.end(commit, **who)), since=4)


end_rows("commit", True)
end_rows("abort", False)


@ends.conversation(since=4)
def a_retried_abort_without_a_transaction(producer: Producer) -> None:
    before = producer.ready().identity()
    for commit in (False, False, True):
        producer.end(commit, **before)
    producer.describe()


@ends.conversation(since=4)
def a_partition_without_records(producer: Producer) -> None:
    producer.ready().add()
    producer.end(True)
    producer.fetch()
    producer.producers()


@ends.conversation(since=4)
def a_deleted_topic(producer: Producer) -> None:
    producer.ready().write()
    producer.world.call("DeleteTopics", 5, topics.gone(producer.world, producer.topic))
    producer.world.settled()
    producer.end(True)
    producer.describe()


@ends.conversation(since=4)
def after_the_timeout(producer: Producer) -> None:
    with producer.setup():
        producer.init(TransactionTimeoutMs=500)
    producer.write()
    wait_until("the timeout", lambda: producer.state() == "CompleteAbort")
    producer.describe()
    producer.produce()
    producer.end(True)
    producer.end(False)
    producer.init(**producer.identity())
    producer.describe()
    producer.fetch()


# ---- DescribeTransactions ----

describes = Rows("DescribeTransactions")
describes.request("an ongoing transaction", lambda p: {"TransactionalIds": [p.ready().write().id]})
describes.in_every_state("one ID", Producer.describe, both=True)
describes.request("no IDs", lambda p: {"TransactionalIds": []})
describes.request("an empty ID", lambda p: {"TransactionalIds": [""]})
describes.request("several IDs, one twice", lambda p: {
    "TransactionalIds": [p.ready().id, p.world.name("nowhere"), p.other().id, p.id]})

# ---- ListTransactions ----

lists = Rows("ListTransactions")
lists.request("an ongoing transaction", lambda p: p.ready().write() and {})
lists.in_every_state("no filter", Producer.listed, since=2)


@lists.conversation(every=True)
def by_state_and_producer(producer: Producer) -> None:
    other = producer.ready().write().other()
    for states in (["Ongoing"], ["Empty", "Ongoing"], ["ongoing"], ["Dead", "Empty", "Unknown"],
                   ["PrepareEpochFence", "PrepareCommit", "PrepareAbort"]):
        producer.listed(StateFilters=states)
    producer.listed(ProducerIdFilters=[other.producer_id, -1])
    producer.listed(ProducerIdFilters=[other.producer_id], StateFilters=["Ongoing"])


@lists.conversation(since=1)
def by_duration(producer: Producer) -> None:
    producer.ready().write().other()
    producer.other("committed").transaction(True)
    for duration in (3_600_000, 2**63 - 1, -5):
        producer.listed(DurationFilter=duration)


@lists.conversation(since=2)
def by_pattern(producer: Producer) -> None:
    producer.ready().other()
    for pattern in (".*-other", "other", "", producer.id, ".*(other|transaction)", "(", "(?=a)"):
        producer.listed(TransactionalIdPattern=pattern)


# ---- __transaction_state as the topic APIs see it ----

STATE_TOPIC = "__transaction_state"
KEYS = ("cleanup.policy", "compression.type", "segment.bytes", "min.insync.replicas",
        "unclean.leader.election.enable")


def state_topic_row(api: str, version: int, body: Callable[[World], object]) -> None:
    def act(world: World) -> None:
        world.names[STATE_TOPIC] = STATE_TOPIC
        world.ask(body(world))

    table(api, version, version)(f"transactions: {STATE_TOPIC}", act=act)


state_topic_row("DescribeTopicPartitions", 0, lambda w: topics.described_body(STATE_TOPIC, limit=2))
state_topic_row("DescribeConfigs", 4, lambda w: configs.described(configs.TOPIC, STATE_TOPIC, KEYS))
state_topic_row("Produce", 12, lambda w: produce.to(w, STATE_TOPIC, batch()))
state_topic_row("DeleteRecords", 2, lambda w: reading.before(w, STATE_TOPIC, 0))
