"""Offsets of groups without members, which show whether a commit survives a fault.

A running consumer would hide a lost commit with its next one.
"""

from driver import groups
from driver.cluster import eventually
from driver.nodes import Nodes
from driver.records import check
from replication.load import TOPIC

# Consecutive names hash to consecutive partitions of __consumer_offsets, so these cover all six.
GROUPS = [f"ledger-{index}" for index in range(6)]


def coordinator(nodes: Nodes, group: str) -> str:
    response = nodes.call("FindCoordinator", 2, {"Key": group})
    groups.check_code(response)
    check(response["NodeId"] in nodes.reachable(), f"{group} has an unreachable coordinator")
    return nodes[response["NodeId"]].address


def committed(nodes: Nodes, group: str) -> dict[groups.Partition, int]:
    stored = eventually(lambda: groups.stored_offsets(coordinator(nodes, group), group))
    return {partition: each["CommittedOffset"] for partition, each in stored.items()}


class Ledger:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.offset = 0

    def advance(self) -> None:
        """Checks each group's previous commit, then commits the next offset."""
        for group in GROUPS:
            found = committed(self.nodes, group).get((TOPIC, 0), 0)
            check(found == self.offset, f"{group} committed {self.offset} but has {found}")
        self.offset += 1
        for group in GROUPS:
            self.commit(group)

    def commit(self, group: str) -> None:
        offsets = {(TOPIC, 0): self.offset}
        eventually(lambda: groups.commit(coordinator(self.nodes, group), group, offsets))
