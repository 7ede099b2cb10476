"""What every transactional client does in tests/compat/transactions."""

from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.nodes import Nodes
from driver.records import check, check_equal
from replication import ledger
from transaction import state
from transaction.programs import Producer, Program, Rejected
from transaction.reading import COMMITTED, UNCOMMITTED

PARTITION_COUNT = 3
SHORT_TIMEOUT_MS = 3000
# One more than the default of transaction.max.timeout.ms.
TOO_LONG_TIMEOUT_MS = 900_001


class Case:
    """One scenario with one client. `name` is its topic, transactional ID and group."""

    def __init__(self, nodes: Nodes, program: Program, name: str) -> None:
        self.nodes = nodes
        self.address = nodes[1].address
        self.program = program
        self.name = name
        self.create_topic(name, PARTITION_COUNT)

    def create_topic(self, topic: str, count: int) -> None:
        self.nodes.create_topic(topic, count, {})
        eventually(lambda: [self.nodes.high_watermark((topic, index)) for index in range(count)])

    def send_plain(self, topic: str, records: list[tuple[int, str]]) -> None:
        producer = Connection(self.nodes.bootstrap).producer({"enable.idempotence": False})
        for partition, value in records:
            producer.produce(topic, value, partition=partition)
        check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")

    def wait_for_state(self, expected: str) -> dict[str, object]:
        return state.wait_for_state(self.address, self.name, expected)

    def check_read(self, isolation: str, records: dict[int, str], end: int, index: int = 0) -> None:
        """Reads once, so the caller must first wait for the transaction's markers."""
        found = self.program.call("read", topic=self.name, p=index, isolation=isolation)
        expected = {"records": [list(each) for each in records.items()], "end": end}
        check_equal(found, expected, f"{isolation} in partition {index}")


def commit_and_abort(case: Case) -> None:
    """Transactions span three leaders, and an open one hides the records after it."""
    producer = Producer(case.program, case.name)
    first = case.wait_for_state("Empty")
    for value in ("commit", "abort"):
        producer.begin_and_send(case.name, value, PARTITION_COUNT)
        producer.call(value)
    producer.begin_and_send(case.name, "open", PARTITION_COUNT)
    case.send_plain(case.name, [(index, "plain") for index in range(PARTITION_COUNT)])
    case.check_read(COMMITTED, {0: "commit"}, 4)
    case.check_read(UNCOMMITTED, {0: "commit", 2: "abort", 4: "open", 5: "plain"}, 6)
    producer.call("commit")
    last = case.wait_for_state("CompleteCommit")
    for index in range(PARTITION_COUNT):
        case.check_read(COMMITTED, {0: "commit", 4: "open", 5: "plain"}, 7, index)
    # Only transaction version 2 increments the epoch with each transaction.
    increments = 3 if case.program.client.is_version_2 else 0
    check_equal(last["ProducerEpoch"] - first["ProducerEpoch"], increments, "epoch increments")


def send_offsets(case: Case) -> None:
    """A group member's offsets are committed and aborted together with its output."""
    source = f"{case.name}-input"
    case.create_topic(source, 1)
    case.send_plain(source, [(0, "a"), (0, "b")])
    producer = Producer(case.program, case.name, input_topic=source)
    committed = -1
    for value, end, offset in (("a", "commit", 1), ("b", "abort", 1), ("b", "commit", 2)):
        producer.call("begin")
        check_equal(producer.call("consume"), {"v": value}, "the consumed record")
        producer.call("send", topic=case.name, p=0, v=value)
        if case.program.client.sends_offsets_early:
            state.check_pending(case.address, case.name, (source, 0), committed)
        producer.call(end)
        state.wait_for_stable(case.address, case.name, (source, 0))
        check_equal(ledger.committed(case.nodes, case.name), {(source, 0): offset}, f"after {end}")
        committed = offset
    case.wait_for_state("CompleteCommit")
    case.check_read(COMMITTED, {0: "a", 4: "b"}, 6)


def fence(case: Case) -> None:
    """Each new instance aborts its predecessor's transaction, which can then do nothing."""
    first = Producer(case.program, case.name)
    first.begin_and_send(case.name, "first")
    producer_id = case.wait_for_state("Ongoing")["ProducerId"]
    second = Producer(case.program, case.name)
    first.check_rejected("fenced send", "send", topic=case.name, p=0, v="fenced")
    second.begin_and_send(case.name, "second")
    third = Producer(case.program, case.name)
    third.begin_and_send(case.name, "third")
    second.check_rejected("fenced commit", "commit")
    third.call("commit")
    check_equal(case.wait_for_state("CompleteCommit")["ProducerId"], producer_id, "producer ID")
    case.check_read(COMMITTED, {4: "third"}, 6)
    case.check_read(UNCOMMITTED, {0: "first", 2: "second", 4: "third"}, 6)


def time_out(case: Case) -> None:
    """The coordinator limits the timeout, and aborts a transaction that exceeds its own."""
    try:
        Producer(case.program, case.name, TOO_LONG_TIMEOUT_MS)
    except Rejected as error:
        check(case.program.client.errors["long timeout"] in str(error), str(error))
    else:
        check(False, "a timeout above transaction.max.timeout.ms was accepted")
    producer = Producer(case.program, case.name, SHORT_TIMEOUT_MS)
    producer.begin_and_send(case.name, "late")
    case.wait_for_state("CompleteAbort")
    # Kafka 4.1 returns a fatal error here (KAFKA-20785), and Ringlog fences the producer instead.
    is_fatal = case.nodes.is_kafka and case.program.client.is_version_2
    producer.check_rejected("invalid state" if is_fatal else "late commit", "commit")
    case.check_read(COMMITTED, {}, 2)


ALL = (commit_and_abort, send_offsets, fence, time_out)
