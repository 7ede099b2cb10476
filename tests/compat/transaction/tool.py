"""Kafka's `kafka-transactions` tool."""

from contextlib import closing

from driver.records import check_equal
from replication.tools import Tools
from transaction.programs import TRANSACTION_TIMEOUT_MS, Producer
from transaction.reading import COMMITTED
from transaction.scenarios import Case


def table(tools: Tools, words: str) -> list[dict[str, str]]:
    lines = tools.run(f"kafka-transactions {words}").splitlines()
    titles, *rows = ([cell.strip() for cell in line.split("\t")] for line in lines if "\t" in line)
    return [dict(zip(titles, row, strict=True)) for row in rows]


def check_row(rows: list[dict[str, str]], expected: dict[str, object], what: str) -> None:
    found = [{title: row[title] for title in expected} for row in rows]
    check_equal(found, [{title: str(value) for title, value in expected.items()}], what)


def inspect(case: Case, tools: Tools) -> None:
    """The tool describes a transaction that is open from offset 2 in partitions 0 and 1."""
    name, described = case.name, case.wait_for_state("Ongoing")
    producer = {key: described[key] for key in ("ProducerId", "ProducerEpoch")}
    ongoing = {"ProducerId": producer["ProducerId"], "TransactionState": "Ongoing"}
    listed = [row for row in table(tools, "list") if row["TransactionalId"] == name]
    check_row(listed, ongoing, "list")
    check_row(table(tools, f"list --transactional-id-pattern {name}.*"), ongoing, "list by pattern")
    for milliseconds, is_listed in ((0, True), (3_600_000, False)):
        rows = table(tools, f"list --duration-filter {milliseconds}")
        found = name in [row["TransactionalId"] for row in rows]
        check_equal(found, is_listed, f"listed as older than {milliseconds} ms")
    (row,) = table(tools, f"describe --transactional-id {name}")
    check_row([row], producer | ongoing | {
        "CoordinatorId": listed[0]["Coordinator"], "TransactionTimeoutMs": TRANSACTION_TIMEOUT_MS,
        "CurrentTransactionStartTimeMs": described["TransactionStartTimeMs"],
    }, "describe")
    partitions = sorted(row["TopicPartitions"].split(","))
    check_equal(partitions, [f"{name}-0", f"{name}-1"], "describe: partitions")
    tools.expect(
        "kafka-transactions describe --transactional-id unknown", "Failed to describe", fails=True
    )
    check_row(
        table(tools, f"describe-producers --topic {name} --partition 0"),
        producer | {"LastSequence": 1, "CurrentTransactionStartOffset": 2}, "describe-producers",
    )
    # Without a minimum age the tool checks every open transaction with its coordinator.
    for scope in (f"--topic {name}", f"--broker-id {case.nodes.partitions()[name, 0].leader}"):
        found = table(tools, f"find-hanging --max-transaction-timeout 0 {scope}")
        check_equal([row for row in found if row["Topic"] == name], [], f"find-hanging {scope}")


def kafka_transactions(case: Case) -> None:
    """The tool describes an open transaction, aborts it in one partition, and terminates it."""
    name = case.name
    producer = Producer(case.program, name)
    producer.begin_and_send(name, "committed", 2)
    producer.call("commit")
    producer.begin_and_send(name, "open", 2)
    with closing(Tools(case.nodes)) as tools:
        inspect(case, tools)
        tools.run(f"kafka-transactions abort --topic {name} --partition 0 --start-offset 2")
        case.check_read(COMMITTED, {0: "committed"}, 4, index=0)
        case.check_read(COMMITTED, {0: "committed"}, 2, index=1)
        check_row(
            table(tools, f"describe-producers --topic {name} --partition 0"),
            {"CurrentTransactionStartOffset": None}, "describe-producers after abort",
        )
        tools.run(f"kafka-transactions forceTerminateTransaction --transactionalId {name}")
    case.check_read(COMMITTED, {0: "committed"}, 4, index=1)
    producer.check_rejected("fenced commit", "commit")
