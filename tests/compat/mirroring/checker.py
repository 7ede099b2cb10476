"""Compares a copy with its source."""

import struct

from driver.groups import Partition, call, check_code
from driver.records import check, check_equal
from mirroring.load import BALANCES, EVENTS, LEDGER, TABLE, TOPICS, Load, partitions_of
from transaction.reading import UNCOMMITTED, Entry, read_all

# A batch's base offset, length, leader epoch and last offset delta.
HEADER = struct.Struct(">qii7xi")
LENGTH_END, EPOCH_END = 12, 16
FETCH_SIZE = 16 << 20
EARLIEST, EARLIEST_LOCAL = -2, -4


def leader(bootstrap: str, partition: Partition) -> str:
    request = {"Topics": [{"Name": partition[0]}], "AllowAutoTopicCreation": False}
    metadata = call(bootstrap.split(",")[0], "Metadata", 8, request)
    addresses = {each["NodeId"]: f"{each['Host']}:{each['Port']}" for each in metadata["Brokers"]}
    leaders = {it["PartitionIndex"]: it["LeaderId"] for it in metadata["Topics"][0]["Partitions"]}
    check(leaders.get(partition[1]) in addresses, f"{partition} has no leader")
    return addresses[leaders[partition[1]]]


def start_offset(bootstrap: str, partition: Partition, is_local: bool = False) -> int:
    version, timestamp = (8, EARLIEST_LOCAL) if is_local else (5, EARLIEST)
    query = {"PartitionIndex": partition[1], "Timestamp": timestamp}
    request = {"ReplicaId": -1, "Topics": [{"Name": partition[0], "Partitions": [query]}]}
    response = call(leader(bootstrap, partition), "ListOffsets", version, request)
    result = response["Topics"][0]["Partitions"][0]
    check_code(result)
    return result["Offset"]


def batches(bootstrap: str, partition: Partition) -> list[bytes]:
    """Returns every batch, markers included, without its leader epoch."""
    address, offset, found = leader(bootstrap, partition), start_offset(bootstrap, partition), []
    while True:
        query = {"Partition": partition[1], "FetchOffset": offset, "PartitionMaxBytes": FETCH_SIZE}
        topics = [{"Topic": partition[0], "Partitions": [query]}]
        request = {"MaxWaitMs": 500, "MinBytes": 1, "Topics": topics}
        result = call(address, "Fetch", 11, request)["Responses"][0]["Partitions"][0]
        check_code(result)
        records = result["Records"]
        check(records, f"{partition} has no batch at {offset}")
        while records:
            base_offset, length, _, last_delta = HEADER.unpack_from(records)
            found.append(records[:LENGTH_END] + records[EPOCH_END:LENGTH_END + length])
            offset, records = base_offset + last_delta + 1, records[LENGTH_END + length:]
        if offset >= result["HighWatermark"]:
            return found


def latest(entries: list[Entry]) -> dict[bytes | None, Entry]:
    return {each.key: each for each in entries}


def check_compacted(bootstrap: str) -> None:
    for partition, entries in read_all(bootstrap, partitions_of(TABLE)).items():
        check(entries and len(entries) <= entries[-1].offset, f"{partition} has no gaps")


def check_copy(source: str, copy: str, load: Load) -> int:
    """Returns the number of identical batches. Each cluster compacts at its own pace, so the
    compacted topics are compared by key, and with what the source acknowledged."""
    count = 0
    for partition in partitions_of(EVENTS, LEDGER):
        found = batches(copy, partition)
        check_equal(found, batches(source, partition), f"the batches of {partition}")
        count += len(found)
    original, copied = (read_all(each, partitions_of(*TOPICS)) for each in (source, copy))
    for partition, entries in original.items():
        view = latest if partition[0] in (TABLE, BALANCES) else list
        check(entries, f"{partition} has no committed records")
        check_equal(view(copied[partition]), view(entries), f"committed records of {partition}")
    for partition, entries in read_all(copy, partitions_of(TABLE, BALANCES), UNCOMMITTED).items():
        acknowledged = {each.offset: each for each in load.acknowledged[partition]}
        expected = [acknowledged.get(each.offset, each) for each in entries]
        check_equal(entries, expected, f"the records of {partition}")
    return count
