"""The transactions that tests/compat/take_over leaves on one broker and ends on the next.

Each transactional ID has its own partition, with a committed record, an aborted one, one of an open
transaction, and a plain one. The ID says how the open transaction is ended.
"""

from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from driver.cluster import TIMEOUT_S, Connection
from driver.groups import call, check_code
from driver.records import check, check_equal
from transaction import state
from transaction.programs import FRANZ, Producer, Program
from transaction.reading import COMMITTED, UNCOMMITTED, read_all

TOPIC = "transactions"
IDS = BY_COMMIT, BY_INIT, BY_TIMEOUT = "by-commit", "by-init", "by-timeout"
STEPS = {"commit": 0, "abort": 2, "open": 4, "plain": 5}
LONG_TIMEOUT_MS, SHORT_TIMEOUT_MS = 900_000, 1000
ABORT_INTERVAL = "transaction.abort.timed.out.transaction.cleanup.interval.ms"
# The first broker does not abort the transaction that has timed out, and the next one does.
SOURCE_SETTINGS = ("transaction.state.log.num.partitions=2", f"{ABORT_INTERVAL}=3600000")
TARGET_SETTINGS = (f"{ABORT_INTERVAL}=200",)
ENDED = {BY_COMMIT: "CompleteCommit", BY_INIT: "Empty", BY_TIMEOUT: "CompleteAbort"}
# The offset that each step sends to its transaction, for the group named like the ID.
OFFSETS = {"commit": 1, "abort": 2, "open": 3}

Descriptions = dict[str, dict[str, Any]]


def write_with_offsets(connection: Connection, name: str) -> None:
    """Uses the old protocol."""
    producer = connection.producer(
        {"transactional.id": name, "transaction.timeout.ms": LONG_TIMEOUT_MS}
    )
    producer.init_transactions(TIMEOUT_S)
    producer.list_topics(TOPIC, TIMEOUT_S)
    ends = {"commit": producer.commit_transaction, "abort": producer.abort_transaction}
    with closing(Consumer(connection.properties | {"group.id": name})) as consumer:
        for step, offset in OFFSETS.items():
            producer.begin_transaction()
            producer.produce(TOPIC, step, partition=IDS.index(name))
            producer.send_offsets_to_transaction(
                [TopicPartition(TOPIC, 0, offset)], consumer.consumer_group_metadata(), TIMEOUT_S
            )
            check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")
            if step in ends:
                ends[step](TIMEOUT_S)


def fill(address: str, scratch: Path) -> Descriptions:
    """Writes the transactions, and returns the coordinator's descriptions of the open ones."""
    connection = Connection(address)
    connection.create_topic(TOPIC, len(IDS))
    for name in (BY_COMMIT, BY_INIT):
        write_with_offsets(connection, name)
    with closing(Program(FRANZ, address, scratch / "franz.log")) as program:
        producer = Producer(program, BY_TIMEOUT, SHORT_TIMEOUT_MS)
        for step in OFFSETS:
            producer.call("begin")
            producer.call("send", topic=TOPIC, p=IDS.index(BY_TIMEOUT), v=step)
            if step != "open":
                producer.call(step)
    plain = connection.producer()
    for index in range(len(IDS)):
        plain.produce(TOPIC, "plain", partition=index)
    check_equal(plain.flush(TIMEOUT_S), 0, "undelivered records")
    return check_open(address)


def check_records(address: str, isolation: str, steps: dict[str, list[str]]) -> None:
    found = read_all(address, [(TOPIC, IDS.index(name)) for name in steps], isolation)
    for name, visible in steps.items():
        expected = [(STEPS[step], None, step.encode()) for step in visible]
        check_equal(found[TOPIC, IDS.index(name)], expected, f"{isolation} of {name}")


def check_open(address: str, names: tuple[str, ...] = IDS) -> Descriptions:
    described = {name: state.wait_for_state(address, name, "Ongoing") for name in names}
    check_records(address, COMMITTED, dict.fromkeys(names, ["commit"]))
    check_records(address, UNCOMMITTED, dict.fromkeys(IDS, list(STEPS)))
    for name in (BY_COMMIT, BY_INIT):
        state.check_pending(address, name, (TOPIC, 0), OFFSETS["commit"])
    return described


def end(address: str, before: Descriptions) -> Descriptions:
    """Checks the open transactions on the next broker, ends them, and returns their new state."""
    for name, found in check_open(address, (BY_COMMIT, BY_INIT)).items():
        for each in (found, before[name]):
            each["Topics"].sort(key=lambda topic: topic["Topic"])
        check_equal(found, before[name], f"the open transaction of {name}")
    request = {
        key: before[BY_COMMIT][key] for key in ("TransactionalId", "ProducerId", "ProducerEpoch")
    }
    check_code(call(address, "EndTxn", 3, request | {"Committed": True}))
    Connection(address).producer({"transactional.id": BY_INIT}).init_transactions(TIMEOUT_S)
    after = check_ended(address)
    for name in IDS:
        check_equal(after[name]["ProducerId"], before[name]["ProducerId"], f"ID of {name}")
        is_fenced = after[name]["ProducerEpoch"] > before[name]["ProducerEpoch"]
        check(is_fenced == (name != BY_COMMIT), f"{before[name]} became {after[name]}")
    return after


def describe_ended(address: str) -> Descriptions:
    return {name: state.wait_for_state(address, name, ENDED[name]) for name in IDS}


def check_ended(address: str) -> Descriptions:
    described = describe_ended(address)
    visible = dict.fromkeys(IDS, ["commit", "plain"]) | {BY_COMMIT: ["commit", "open", "plain"]}
    check_records(address, COMMITTED, visible)
    for name, step in ((BY_COMMIT, "open"), (BY_INIT, "commit")):
        found = state.fetch_offset(address, name, (TOPIC, 0), is_stable=True)
        check_equal(found, (0, OFFSETS[step]), f"error code and offset of {name}")
    return described
