"""Asks the coordinators about a transactional ID and about a group's pending offsets."""

from typing import Any

from driver.cluster import eventually
from driver.groups import Partition, call, check_code
from driver.records import check_equal

GROUP, TRANSACTION = 0, 1
UNSTABLE_OFFSET_COMMIT = 88


def coordinator(address: str, key: str, key_type: int) -> str:
    response = call(address, "FindCoordinator", 2, {"Key": key, "KeyType": key_type})
    check_code(response)
    return f"{response['Host']}:{response['Port']}"


def wait_for_state(address: str, transactional_id: str, state: str) -> dict[str, Any]:
    """Returns the result of DescribeTransactions when it has this state."""

    def describe() -> dict[str, Any]:
        host = coordinator(address, transactional_id, TRANSACTION)
        request = {"TransactionalIds": [transactional_id]}
        (found,) = call(host, "DescribeTransactions", 0, request)["TransactionStates"]
        check_code(found)
        check_equal(found["TransactionState"], state, f"state of {transactional_id}")
        return found

    return eventually(describe)


def fetch_offset(
    address: str, group: str, partition: Partition, is_stable: bool
) -> tuple[int, int]:
    """Returns the error code and the offset that OffsetFetch reports for the partition."""

    def fetch() -> tuple[int, int]:
        topic = {"Name": partition[0], "PartitionIndexes": [partition[1]]}
        request = {"GroupId": group, "Topics": [topic], "RequireStable": is_stable}
        response = call(coordinator(address, group, GROUP), "OffsetFetch", 7, request)
        check_code(response)
        (found,) = response["Topics"][0]["Partitions"]
        return found["ErrorCode"], found["CommittedOffset"]

    return eventually(fetch)


def check_pending(address: str, group: str, partition: Partition, committed: int) -> None:
    """Checks that an open transaction has an offset, which only `committed` precedes."""
    found = [fetch_offset(address, group, partition, is_stable) for is_stable in (True, False)]
    expected = [(UNSTABLE_OFFSET_COMMIT, -1), (0, committed)]
    check_equal(found, expected, f"stable and unstable OffsetFetch of {group}")


def wait_for_stable(address: str, group: str, partition: Partition) -> None:
    """Waits for the marker of an ended transaction, which is written after EndTxn has returned.

    An OffsetFetch of all partitions cannot wait for it: as in Kafka, it omits a partition whose
    only offset is pending.
    """

    def check_stable() -> None:
        error_code, _ = fetch_offset(address, group, partition, True)
        check_equal(error_code, 0, f"stable OffsetFetch of {group}")

    eventually(check_stable)
