"""A transactional producer, for rows that are conversations with its coordinator and partitions.

Each request uses the row's version if it is of the row's API. Other requests use the newest version
of the producer's protocol: the old one, or that of `transaction.version=2` (KIP-890).
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any

from differential.batch import TRANSACTIONAL, batch
from differential.group import Fields, Group, wait_until
from differential.rows import produce, reading
from differential.rows.table import table
from differential.world import World

VERSIONS = {
    "InitProducerId": (0, 5), "AddPartitionsToTxn": (0, 5), "AddOffsetsToTxn": (0, 4),
    "EndTxn": (0, 5), "WriteTxnMarkers": (1, 2), "TxnOffsetCommit": (0, 6),
    "DescribeTransactions": (0, 0), "ListTransactions": (0, 2), "Produce": (3, 13),
    "Fetch": (4, 18), "ListOffsets": (1, 11), "OffsetFetch": (1, 10), "DescribeProducers": (0, 0),
}
# The first version of each API that belongs to the new protocol.
NEW_PROTOCOL_FROM = {"Produce": 12, "EndTxn": 5, "TxnOffsetCommit": 5}
# Later versions of AddPartitionsToTxn are for brokers.
CLIENT_ADD_VERSION_MAX = 3
OFFSETS_TOPIC = "__consumer_offsets"
READ_COMMITTED = 1

Script = Callable[["Producer"], object]


class Rows:
    """Adds rows for one API. The first row of an API must be a `request` that is valid."""

    def __init__(self, api: str, prefix: str = "") -> None:
        self.add = table(api, *VERSIONS[api])
        self.prefix = prefix

    def request(self, name: str, body: Callable[[Producer], Fields], **how: Any) -> None:
        self.add(self.prefix + name, lambda world: body(Producer(world)), **how)

    def play(self, name: str, script: Script, new: bool = False, **how: Any) -> None:
        def act(world: World) -> None:
            producer = Producer(world, new)
            try:
                script(producer)
            finally:
                producer.group.close()

        self.add(self.prefix + name, act=act, **how)

    def in_both_protocols(self, name: str, script: Script, **how: Any) -> None:
        """For APIs whose version does not select the protocol."""
        self.play(f"{name}, old protocol", script, **how)
        self.play(f"{name}, new protocol", script, new=True, **how)

    def conversation(self, both: bool = False, **how: Any) -> Callable[[Script], Script]:
        """A decorator that names the row after its function."""

        def add(script: Script) -> Script:
            play = self.in_both_protocols if both else self.play
            play(script.__name__.replace("_", " "), script, **how)
            return script

        return add

    def in_every_state(self, name: str, script: Script, both: bool = False, **how: Any) -> None:
        for state, prepare in STATES.items():
            def run(producer: Producer, prepare: Script = prepare) -> None:
                with producer.setup():
                    prepare(producer)
                script(producer)

            (self.in_both_protocols if both else self.play)(f"{name}: {state}", run, **how)


class Producer:
    def __init__(self, world: World, new: bool = False, word: str = "transaction") -> None:
        self.world = world
        self.id = world.name(word)
        first_new = NEW_PROTOCOL_FROM.get(world.api)
        self.is_new = new if first_new is None else world.version >= first_new
        self.producer_id, self.epoch = -1, -1
        self.sequences: dict[tuple[int, int], int] = {}
        self.is_recording = True
        self.group = Group(world)
        world.names[OFFSETS_TOPIC] = OFFSETS_TOPIC

    @cached_property
    def topic(self) -> str:
        name = self.world.topic(partitions=2)
        self.world.temporary_topics.append(name)
        return name

    def other(self, word: str = "other") -> Producer:
        """Another producer of the same topic."""
        other = Producer(self.world, self.is_new, word)
        other.topic, other.group = self.topic, self.group
        return other.ready()

    # ---- requests ----

    def version(self, api: str) -> int:
        if api == self.world.api:
            return self.world.version
        if api == "AddPartitionsToTxn":
            return CLIENT_ADD_VERSION_MAX
        if api in NEW_PROTOCOL_FROM and not self.is_new:
            return NEW_PROTOCOL_FROM[api] - 1
        return VERSIONS[api][1]

    @contextmanager
    def setup(self) -> Iterator[None]:
        """Responses within this block are not compared, but must not have errors."""
        before, self.is_recording = self.is_recording, False
        yield
        self.is_recording = before

    def call(self, api: str, body: Fields) -> Fields:
        return self.world.call(api, self.version(api), body)

    def record(self, label: str, response: Fields) -> Fields:
        if self.is_recording:
            self.world.answers.append({"api": label, **self.world.shown(response)})
        else:
            assert not has_error(response), f"setup: {label}: {response}"
        return response

    def ask(self, api: str, body: Fields) -> Fields:
        return self.record(api, self.call(api, body))

    def identity(self, **more: Any) -> Fields:
        return {"TransactionalId": self.id, "ProducerId": self.producer_id,
                "ProducerEpoch": self.epoch, **more}

    def wrong_identities(self) -> list[Fields]:
        """The previous epoch is last, because some states accept it as a retry."""
        return [{"ProducerId": self.producer_id + 1_000_000}, {"ProducerEpoch": self.epoch + 1},
                {"ProducerEpoch": self.epoch - 2}, {"ProducerEpoch": self.epoch - 1}]

    def adopt(self, response: Fields) -> None:
        if response.get("ErrorCode") == 0 and response.get("ProducerId", -1) >= 0:
            self.producer_id, self.epoch = response["ProducerId"], response["ProducerEpoch"]

    # ---- the coordinator ----

    def init(self, **more: Any) -> None:
        body = {"TransactionalId": self.id, "TransactionTimeoutMs": 600_000, **more}
        self.adopt(self.ask("InitProducerId", body))
        self.settle()

    def ready(self) -> Producer:
        """Reaches epoch 2, so that there are two older epochs."""
        with self.setup():
            for _ in range(3):
                self.init()
        return self

    def add_body(self, partitions: Sequence[int] = (0,), topics: list[Fields] | None = None,
                 verify: bool = False, **more: Any) -> Fields:
        if topics is None:
            topics = [{"Name": self.topic, "Partitions": list(partitions)}]
        one = {**self.identity(**more), "Topics": topics}
        return {**{f"V3AndBelow{name}": value for name, value in one.items()},
                "Transactions": [{**one, "VerifyOnly": verify}]}

    def add(self, partitions: Sequence[int] = (0,), **more: Any) -> None:
        self.ask("AddPartitionsToTxn", self.add_body(partitions, **more))

    def add_offsets_body(self, **more: Any) -> Fields:
        return self.identity(**{"GroupId": self.group.id, **more})

    def add_offsets(self, **more: Any) -> None:
        self.ask("AddOffsetsToTxn", self.add_offsets_body(**more))

    def end(self, commit: bool, **more: Any) -> None:
        self.adopt(self.ask("EndTxn", self.identity(Committed=commit, **more)))
        self.settle()

    def described(self) -> Fields:
        return self.call("DescribeTransactions", {"TransactionalIds": [self.id]})

    def state(self) -> str:
        return self.described()["TransactionStates"][0]["TransactionState"]

    def settle(self) -> None:
        """Waits for the markers, which are written after the response."""
        wait_until("the markers", lambda: not self.state().startswith("Prepare"))

    def describe(self) -> None:
        response = self.described()
        for topic in response["TransactionStates"][0]["Topics"]:
            topic["Partitions"].sort()
            if topic["Topic"] == OFFSETS_TOPIC:
                topic["Partitions"] = ["of a group" for _ in topic["Partitions"]]
        self.record("DescribeTransactions", response)

    def listed(self, **filters: Any) -> None:
        self.ask("ListTransactions", filters)

    # ---- partitions ----

    def produce(self, partition: int = 0, sequence: int | None = None, acks: int = -1,
                attributes: int = TRANSACTIONAL, **more: Any) -> None:
        """Sends one record, by default with the next sequence."""
        who = self.identity(**more)
        key = (who["ProducerEpoch"], partition)
        sequence = self.sequences.get(key, 0) if sequence is None else sequence
        records = batch(attributes=attributes,
                        producer=(who["ProducerId"], who["ProducerEpoch"], sequence))
        body = produce.to(self.world, self.topic, records, partition, acks,
                          TransactionalId=who["TransactionalId"])
        if not has_error(self.ask("Produce", body)):
            self.sequences[key] = max(self.sequences.get(key, 0), sequence + 1)

    def write(self, partition: int = 0) -> Producer:
        """Adds a record to the transaction as a client does, without comparing the responses."""
        with self.setup():
            if not self.is_new:
                self.add([partition])
            self.produce(partition)
        return self

    def transaction(self, commit: bool) -> Producer:
        with self.setup():
            self.write().end(commit)
        return self

    def fetch(self, offset: int = 0, isolation: int = READ_COMMITTED, **more: Any) -> None:
        body = reading.fetch(self.world, self.topic, offset, IsolationLevel=isolation, **more)
        self.ask("Fetch", body)

    def list_offset(self, timestamp: int = -1, isolation: int = READ_COMMITTED) -> None:
        body = reading.at_time(self.world, self.topic, timestamp, IsolationLevel=isolation)
        self.ask("ListOffsets", body)

    def producers(self) -> None:
        self.ask("DescribeProducers", {"Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]})

    def marker(self, commit: bool = False, partitions: Sequence[int] = (0,), **more: Any) -> Fields:
        topics = [{"Name": self.topic, "PartitionIndexes": list(partitions)}]
        return {"ProducerId": self.producer_id, "ProducerEpoch": self.epoch,
                "TransactionResult": commit, "CoordinatorEpoch": 5, "Topics": topics, **more}

    def mark(self, commit: bool = False, **more: Any) -> None:
        self.ask("WriteTxnMarkers", {"Markers": [self.marker(commit, **more)]})

    # ---- offsets ----

    def commit_body(self, partition: Fields | None = None, **more: Any) -> Fields:
        offset = {"PartitionIndex": 0, "CommittedOffset": 5, "CommittedLeaderEpoch": 3,
                  "CommittedMetadata": "note", **(partition or {})}
        topics = [{"Name": self.topic, "Partitions": [offset]}]
        return self.identity(**{"GroupId": self.group.id, "Topics": topics, **more})

    def commit(self, partition: Fields | None = None, **more: Any) -> None:
        self.ask("TxnOffsetCommit", self.commit_body(partition, **more))

    def join_group(self) -> Producer:
        """Adds the group to the transaction, if the protocol requires the client to."""
        if not self.is_new:
            with self.setup():
                self.add_offsets()
        return self

    def offsets(self, stable: bool = True, every_topic: bool = False) -> None:
        topics = None if every_topic else [{"Name": self.topic, "PartitionIndexes": [0, 1]}]
        self.ask("OffsetFetch", {**self.group.fetch_body(topics), "RequireStable": stable})


def has_error(value: object) -> bool:
    if isinstance(value, list):
        return any(has_error(each) for each in value)
    if not isinstance(value, dict):
        return False
    return any(each != 0 if name.endswith("ErrorCode") else has_error(each)
               for name, each in value.items()) or "closed" in value


def fenced(producer: Producer) -> None:
    """A successor aborts the open transaction and takes the ID; `producer` keeps its epoch."""
    producer.ready().write()
    body = {"TransactionalId": producer.id, "TransactionTimeoutMs": 600_000}
    wait_until("a new epoch", lambda: not has_error(producer.call("InitProducerId", body)))


def unknown(producer: Producer) -> None:
    producer.producer_id, producer.epoch = producer.world.producer_id(), 2


STATES: dict[str, Script] = {
    "an unknown ID": unknown,
    "Empty": Producer.ready,
    "Ongoing": lambda p: p.ready().write(),
    "CompleteCommit": lambda p: p.ready().transaction(True),
    "CompleteAbort": lambda p: p.ready().transaction(False),
    "fenced": fenced,
}
