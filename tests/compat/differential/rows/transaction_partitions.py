"""Transactions in partitions and groups: Produce (0), WriteTxnMarkers (27), read_committed Fetch
(1) and ListOffsets (2), TxnOffsetCommit (28) and stable OffsetFetch (9)."""

from typing import Any

from differential.batch import NOW, batch
from differential.rows.transaction_coordinator import with_each_identity
from differential.transaction import Producer, Rows

# ---- Produce ----

writes = Rows("Produce", "transactions: ")
writes.play("without adding the partition", lambda p: (p.ready().produce(), p.describe()),
            every=True)
writes.play("an old epoch", lambda p: p.ready().write().produce(ProducerEpoch=1), every=True)
writes.in_every_state("each identity", with_each_identity(Producer.produce), since=11, until=12)
writes.in_every_state("each identity in a new partition", with_each_identity(
    lambda p, **who: p.produce(1, **who)), since=11, until=12)


def write_row(name: str, is_open: bool, **how: Any) -> None:
    def script(producer: Producer) -> None:
        producer.ready()
        if is_open:
            producer.write()
        elif not producer.is_new:
            producer.add()
        producer.produce(**how)
        producer.producers()
        producer.describe()

    place = "a later batch" if is_open else "the first batch"
    writes.play(f"{place} {name}", script, since=11, until=12)


for is_open in (False, True):
    write_row("with a sequence gap", is_open, sequence=7)
    write_row("with sequence 0", is_open, sequence=0)
    write_row("with acks=1", is_open, acks=1)
    write_row("without the transactional flag", is_open, attributes=0)
    write_row("without a transactional ID", is_open, TransactionalId=None)
    write_row("with an empty transactional ID", is_open, TransactionalId="")
    write_row("with an unknown transactional ID", is_open, TransactionalId="row-nowhere")
writes.play("an unknown partition", lambda p: (p.ready().produce(2), p.describe()), since=11)


@writes.conversation(since=11, until=12)
def a_late_batch_after_the_abort(producer: Producer) -> None:
    epoch = producer.ready().epoch
    producer.transaction(False)
    for sequence in (1, 0):
        producer.produce(sequence=sequence, ProducerEpoch=epoch)
    producer.producers()
    producer.list_offset()


@writes.conversation(since=11, until=12)
def the_sequence_in_the_next_transaction(producer: Producer) -> None:
    producer.ready().transaction(True)
    if not producer.is_new:
        producer.add()
    for sequence in (5, 1, 0):
        producer.produce(sequence=sequence)
    producer.producers()


@writes.conversation(since=11, until=12)
def a_batch_that_is_not_transactional_after_the_commit(producer: Producer) -> None:
    producer.ready().transaction(True).produce(attributes=0, TransactionalId=None)
    producer.producers()


# ---- WriteTxnMarkers ----

EPOCH = "GenerationIdOrMemberEpoch"

markers = Rows("WriteTxnMarkers")
markers.request("an abort", lambda p: {"Markers": [p.ready().write().marker()]})
markers.request("no markers", lambda p: {"Markers": []})


def marked(name: str, commit: bool = False, **marker: Any) -> None:
    def script(producer: Producer) -> None:
        producer.ready().write().mark(commit, **marker)
        producer.producers()
        producer.fetch()

    markers.in_both_protocols(name, script)


marked("commit", True)
marked("abort")
marked("an old epoch", ProducerEpoch=1)
marked("a new epoch", ProducerEpoch=9)
marked("transaction version 2", ProducerEpoch=3, TransactionVersion=2)
markers.play("transaction version 2, delayed", since=2, new=True, script=lambda p: (
    p.ready().write().mark(TransactionVersion=2), p.producers(), p.fetch()))
marked("coordinator epoch -1", CoordinatorEpoch=-1)
marked("another producer", ProducerId=2**40)
marked("unknown partitions", partitions=[0, 2, -1])
markers.play("an unknown topic", lambda p: p.ready().mark(
    Topics=[{"Name": p.world.name("nowhere"), "PartitionIndexes": [0]}]))


@markers.conversation()
def an_old_coordinator_epoch(producer: Producer) -> None:
    producer.ready().write()
    for epoch in (5, 4, 5, -1, 6):
        producer.mark(CoordinatorEpoch=epoch)
    producer.producers()
    producer.fetch()


@markers.conversation()
def two_producers(producer: Producer) -> None:
    other = producer.ready().write().other().write()
    both = [producer.marker(True, [0, 1]), other.marker(False, [0])]
    producer.ask("WriteTxnMarkers", {"Markers": both})
    producer.list_offset()


# ---- Fetch and ListOffsets ----


def interleaved(producer: Producer) -> Producer:
    """Offsets 0 and 3 are aborted at 4, 1 is committed at 5, 2 and 7 are plain, and 6 is open."""
    other = producer.ready().write().other().write()
    producer.world.write(producer.topic, batch(at=NOW - 1000))
    producer.transaction(False)
    with other.setup():
        other.end(True)
    producer.write().world.write(producer.topic, batch(at=NOW + 3_600_000))
    return producer


fetches = Rows("Fetch", "transactions: ")
fetches.play("both isolation levels", lambda p: (interleaved(p).fetch(), p.fetch(isolation=0)),
             every=True)
fetches.play("new protocol", lambda p: interleaved(p).fetch(), new=True, since=18)
fetches.play("from each offset", lambda p: [interleaved(p), *map(p.fetch, range(1, 10))], since=18)
fetches.play("one batch", lambda p: interleaved(p).fetch(size=1), since=18)
fetches.play("waiting at the last stable offset",
             lambda p: interleaved(p).fetch(6, wait=50, least=1), since=18)

offsets = Rows("ListOffsets", "transactions: ")


@offsets.conversation(since=2, every=True)
def both_isolation_levels(producer: Producer) -> None:
    interleaved(producer)
    for timestamp in (-1, -2, -3, NOW, NOW + 3_600_000):
        producer.list_offset(timestamp)
        producer.list_offset(timestamp, isolation=0)


# ---- TxnOffsetCommit ----

commits = Rows("TxnOffsetCommit")
commits.request("without a member", lambda p: p.ready().join_group().commit_body())
commits.play("without adding the group", lambda p: (p.ready().commit(), p.describe()), every=True)
commits.play("an old epoch", lambda p: p.ready().join_group().commit(ProducerEpoch=1), every=True)
commits.in_every_state("each identity", with_each_identity(Producer.commit), since=4)


def committed(name: str, partition: dict[str, Any] | None = None, since: int = 4,
              result: bool = True, **more: Any) -> None:
    def script(producer: Producer) -> None:
        producer.ready().join_group().commit(partition, **more)
        producer.offsets()
        producer.describe()
        producer.end(result)
        producer.offsets()
        producer.group.listed()

    commits.play(name, script, since=since, every=True)


committed("committed", since=0)
committed("aborted", result=False)
committed("null metadata", {"CommittedMetadata": None})
committed("too much metadata", {"CommittedMetadata": "m" * 4097})
committed("an unknown partition", {"PartitionIndex": 2})
committed("no topics", Topics=[])
committed("an empty transactional ID", TransactionalId="")
committed("an unknown member of no group", MemberId="nobody", GenerationIdOrMemberEpoch=1)
commits.play("an unknown topic", lambda p: p.ready().join_group().commit(Topics=[
    {"Name": name, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}
    for name in (p.topic, p.world.name("nowhere"))]), since=4)


@commits.conversation(since=4)
def the_same_producer_with_an_old_epoch(producer: Producer) -> None:
    producer.ready().join_group().commit()
    for wrong in producer.wrong_identities():
        producer.commit({"CommittedOffset": 9}, **wrong)
    producer.end(True)
    producer.offsets()


@commits.conversation(since=3)
def a_classic_group(producer: Producer) -> None:
    producer.group.topic = producer.topic
    (member,) = producer.group.stable(static=True)
    right = {**member.identity(), EPOCH: member.generation}
    producer.ready().join_group().commit()
    for wrong in ({}, {EPOCH: 9}, {EPOCH: -1}, {"MemberId": "nobody"},
                  {"MemberId": "nobody", "GroupInstanceId": None}, {"GroupInstanceId": "other"}):
        producer.commit(**{**right, **wrong})


@commits.conversation(since=3)
def a_consumer_group(producer: Producer) -> None:
    producer.group.topic = producer.topic
    member = producer.group.consumer()
    right = {"MemberId": member.id, EPOCH: member.epoch}
    producer.ready().join_group().commit()
    for wrong in ({}, {EPOCH: 9}, {EPOCH: 0}, {EPOCH: -1},
                  {"MemberId": "nobody"}):
        producer.commit(**{**right, **wrong})


# ---- OffsetFetch ----

stable = Rows("OffsetFetch", "transactions: ")


def pending(producer: Producer) -> Producer:
    """Partition 0 has the committed offset 1 and the pending offset 5."""
    producer.group.topic = producer.topic
    with producer.setup(), producer.group.setup():
        producer.group.commit({"CommittedOffset": 1})
        producer.ready().join_group().commit()
    return producer


@stable.conversation(since=2, every=True)
def a_pending_offset(producer: Producer) -> None:
    pending(producer).commit({"PartitionIndex": 1})
    for every_topic in (False, True):
        producer.offsets(True, every_topic)
        producer.offsets(False, every_topic)
    producer.end(True)
    producer.offsets()


@stable.conversation(both=True, since=9)
def a_later_plain_commit_wins(producer: Producer) -> None:
    pending(producer).group.commit({"CommittedOffset": 3})
    producer.offsets()
    producer.end(True)
    producer.offsets()


@stable.conversation(since=9)
def two_transactions_commit_in_reverse_order(producer: Producer) -> None:
    other = pending(producer).other()
    other.join_group().commit({"CommittedOffset": 8})
    for each in (other, producer):
        each.end(True)
        each.offsets()
        each.offsets(stable=False)


@stable.conversation(since=9)
def a_pending_offset_is_deleted(producer: Producer) -> None:
    pending(producer).group.delete_offsets()
    producer.offsets()
    producer.end(True)
    producer.offsets()


@stable.conversation(since=9)
def the_group_is_deleted(producer: Producer) -> None:
    pending(producer).group.delete()
    producer.offsets()
    producer.end(True)
    producer.offsets()
    producer.group.listed()
