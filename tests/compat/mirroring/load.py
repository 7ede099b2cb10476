"""An idempotent and a transactional producer that write to the source through its faults."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaError, KafkaException, Message

from driver.cluster import COMPACT_SOON, TIMEOUT_S, Connection, eventually
from driver.groups import Partition
from driver.records import check, check_equal
from transaction.reading import Entry

EVENTS, TABLE, LEDGER, BALANCES = "app.events", "app.table", "app.ledger", "app.balances"
COMPACTED = COMPACT_SOON | {"segment.ms": "10000"}
TOPICS = {EVENTS: {"segment.ms": "10000"}, TABLE: COMPACTED, LEDGER: {}, BALANCES: COMPACTED}
PARTITION_COUNT = 3
TRANSACTIONAL_ID = "ledger"
RECORDS_PER_STEP = 12
KEY_COUNT = 50
TOMBSTONE_EVERY = 7
ABORTED_EVERY = 3
PAUSE_S = 0.2
RETRY_COUNT_MAX = 5


def partitions_of(*topics: str) -> list[Partition]:
    return [(topic, index) for topic in topics for index in range(PARTITION_COUNT)]


def retried(operation: Callable[[float], None]) -> None:
    for _ in range(RETRY_COUNT_MAX):
        try:
            return operation(TIMEOUT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise
    raise RuntimeError(f"{operation} failed {RETRY_COUNT_MAX} times")


class Load:
    def __init__(self, source: Connection) -> None:
        self.idempotent = source.producer({"compression.type": "lz4"})
        self.transactional = source.producer({
            "transactional.id": TRANSACTIONAL_ID, "transaction.timeout.ms": 900_000,
            "compression.type": "zstd",
        })
        self.acknowledged: dict[Partition, set[Entry]] = {
            each: set() for each in partitions_of(*TOPICS)
        }
        self.step_count = 0
        self.stopping = threading.Event()
        self.running = ThreadPoolExecutor(1).submit(self.run)

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        # The response to a retry may have no offset.
        if not error and message.offset() is not None:
            entry = Entry(message.offset(), message.key(), message.value())
            self.acknowledged[message.topic(), message.partition()].add(entry)

    def send(self, *topics: str) -> None:
        producer = self.transactional if LEDGER in topics else self.idempotent
        first = self.step_count * RECORDS_PER_STEP
        for number in range(first, first + RECORDS_PER_STEP):
            key, value = b"key-%d" % (number % KEY_COUNT), b"value %d;" % number * 10
            for topic in topics:
                producer.produce(
                    topic, value if number % TOMBSTONE_EVERY else None, key,
                    number % PARTITION_COUNT, self.delivered, headers={"number": str(number)},
                )
        check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")

    def transact(self) -> None:
        self.transactional.begin_transaction()
        try:
            self.send(LEDGER, BALANCES)
            if self.step_count % ABORTED_EVERY:
                return retried(self.transactional.commit_transaction)
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
        retried(self.transactional.abort_transaction)

    def run(self) -> None:
        retried(self.transactional.init_transactions)
        while not self.stopping.wait(PAUSE_S):
            self.send(EVENTS, TABLE)
            self.transact()
            self.step_count += 1

    def advance(self, step_count: int = 10) -> None:
        def has_advanced() -> None:
            if self.running.done():
                raise RuntimeError("the load has ended") from self.running.exception()
            check(self.step_count >= goal, "the load makes no progress")

        goal = self.step_count + step_count
        eventually(has_advanced)

    def stop_in_transaction(self) -> None:
        """Stops, and leaves a transaction open for the promotion to abort."""
        self.stopping.set()
        self.running.result()
        self.transactional.begin_transaction()
        self.send(LEDGER)

    def close(self) -> None:
        self.stopping.set()
