"""The transactions of tests/compat/dump_segments, and what DumpLogSegments must decode of them."""

import json
import re
from collections.abc import Callable
from contextlib import closing
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from driver.records import check, check_equal
from transaction.programs import FRANZ_OLD, JAVA, TRANSACTION_TIMEOUT_MS, Client, Producer, Program

SETTINGS = (
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
)
# Each client's name is its transactional ID, its group and its topic.
CLIENTS = (JAVA, FRANZ_OLD)
ENDS = ("commit", "abort", "commit")
OFFSETS_TOPIC = "__consumer_offsets"
# Kafka's names for the states. An end has a prepared and a complete one.
EMPTY, ONGOING = "Empty", "Ongoing"
END_STATUSES = {end: (f"Prepare{end.title()}", f"Complete{end.title()}") for end in ENDS}

Dump = Callable[..., str]


class Record(NamedTuple):
    # The line that describes its batch.
    batch: str
    fields: dict[str, Any]


def write(address: str, scratch: Path, input_topic: str) -> None:
    for client in CLIENTS:
        with closing(Program(client, address, scratch / f"{client.name}.log")) as program:
            producer = Producer(program, client.name, input_topic=input_topic)
            for end in ENDS:
                producer.begin_and_send(client.name, end)
                producer.call("consume")
                producer.call(end)
            # Returns after the last transaction is complete.
            Producer(program, client.name)


def decoded(dump: Dump, directory: Path, topic: str, option: str) -> list[Record]:
    """Returns the records of the topic's only partition, and fails on any other output."""
    records, batch = [], ""
    for line in dump(sorted(directory.glob(f"{topic}-0/*.log")), option).splitlines():
        if line.startswith("baseOffset: "):
            batch = line
        elif found := re.fullmatch(r"\| offset: .* key: (\{.*\}) payload: (\{.*\})", line):
            key, value = (json.loads(each)["data"] for each in found.groups())
            records.append(Record(batch, key | value))
        elif found := re.fullmatch(r"\| offset: .* endTxnMarker: (\w+) .*", line):
            records.append(Record(batch, {"marker": found[1].lower()}))
        else:
            check(line.startswith(("Dumping ", "Log starting offset: ")), f"{option}: {line}")
    return records


def check_states(client: Client, records: list[Record]) -> int:
    """Checks the client's records in `__transaction_state`, and returns its producer ID."""
    own = [each.fields for each in records if each.fields["transactionalId"] == client.name]
    epoch, expected = 0, [(EMPTY, 0)]
    for end in ENDS:
        expected.append((ONGOING, epoch))
        epoch += client.is_version_2
        expected += [(status, epoch) for status in END_STATUSES[end]]
    expected.append((EMPTY, epoch + 1))
    states = [(each["transactionStatus"], each["producerEpoch"]) for each in own]
    check_equal([state for state, _ in groupby(states)], expected, f"states of {client.name}")
    prepared = next(each for each in own if each["transactionStatus"] == END_STATUSES["commit"][0])
    partitions = {each["topic"]: each["partitionIds"] for each in prepared["transactionPartitions"]}
    check_equal(partitions, {client.name: [0], OFFSETS_TOPIC: [0]}, f"partitions of {client.name}")
    found = prepared["transactionTimeoutMs"], prepared.get("clientTransactionVersion", 0)
    check_equal(found, (TRANSACTION_TIMEOUT_MS, 2 * client.is_version_2), "timeout and version")
    return prepared["producerId"]


def check_offsets(client: Client, producer_id: int, records: list[Record]) -> None:
    own = [each for each in records if f" producerId: {producer_id} " in each.batch]
    check(all("isTransactional: true" in each.batch for each in own), f"a plain batch in {own}")
    found = [
        each.fields.get("marker") or (each.fields["group"], each.fields["offset"]) for each in own
    ]
    aborted = [(client.name, 2), "abort"] if client.sends_offsets_early else []
    expected = [(client.name, 1), "commit", *aborted, (client.name, 2), "commit"]
    check_equal(found, expected, f"offset commits of {client.name}")


def check_decoded(directory: Path, dump: Dump) -> None:
    """`dump(files, *options)` returns the tool's output."""
    states = decoded(dump, directory, "__transaction_state", "--transaction-log-decoder")
    offsets = decoded(dump, directory, OFFSETS_TOPIC, "--offsets-decoder")
    expected = []
    for client in CLIENTS:
        producer_id = check_states(client, states)
        check_offsets(client, producer_id, offsets)
        expected.append(
            f"version: 0 producerId: {producer_id} firstOffset: 2 lastOffset: 3 lastStableOffset: 4"
        )
    indexes = [directory / f"{client.name}-0" / f"{0:020}.txnindex" for client in CLIENTS]
    found = [line for line in dump(indexes).splitlines() if not line.startswith("Dumping ")]
    check_equal(found, expected, "aborted transactions in .txnindex")
