"""Checks the events of a group's members, in the order in which they appended them to one file."""

from collections import defaultdict
from typing import Any

Event = dict[str, Any]
Partition = tuple[str, int]


class Violation(Exception):
    """The members observed something that a correct coordinator never causes."""


class History:
    """The assignments, commits and consumed records of one group."""

    def __init__(self) -> None:
        # The highest acknowledged commit.
        self.committed: dict[Partition, int] = {}
        # The partitions of each member, with the lowest offset that the member may consume: the
        # acknowledged commit at the time of assignment, or its own later commit. Later commits of
        # other members do not count, because a member learns late that its session has expired.
        self.owned: dict[str, dict[Partition, int]] = defaultdict(dict)
        self.revocation_counts: dict[str, int] = defaultdict(int)
        self.records: dict[Partition, list[Event]] = defaultdict(list)

    def add(self, event: Event) -> None:
        partition = event["topic"], event["p"]
        owned = self.owned[event["member"]]
        match event["event"]:
            case "assigned":
                owned[partition] = self.committed.get(partition, 0)
            case "revoked":
                owned.pop(partition, None)
                self.revocation_counts[event["member"]] += 1
            case "committed":
                self.committed[partition] = max(event["o"], self.committed.get(partition, 0))
                if partition in owned:
                    owned[partition] = max(event["o"], owned[partition])
            case "record":
                if partition not in owned:
                    raise Violation(f"consumed without an assignment: {event}")
                if event["o"] < owned[partition]:
                    raise Violation(f"consumed below the commit at {owned[partition]}: {event}")
                self.records[partition].append(event)
            case _:
                raise ValueError(f"unknown event: {event}")

    def check_consumed(self, produced: dict[Partition, dict[int, str]]) -> None:
        """Checks that the group consumed exactly the produced values, by partition and offset."""
        for partition in produced.keys() | self.records.keys():
            consumed = {(each["o"], each["v"]) for each in self.records[partition]}
            expected = set(produced.get(partition, {}).items())
            if consumed != expected:
                raise Violation(
                    f"{partition}: never consumed {sorted(expected - consumed)[:5]}, "
                    f"never produced {sorted(consumed - expected)[:5]}"
                )


def self_test() -> None:
    """Checks that History accepts a redelivery and detects each kind of violation."""
    def accepts(script: str) -> bool:
        history = History()
        try:
            for step in script.split(", "):
                member, event, offset = step.split()
                fields = {"member": member, "event": event, "o": int(offset), "v": offset}
                history.add({"topic": "t", "p": 0} | fields)
            history.check_consumed({("t", 0): {0: "0", 1: "1"}})
        except Violation:
            return False
        return True

    start = "a assigned 0, a record 0, a committed 1"
    assert accepts(f"{start}, a record 1, b assigned 0, b record 1")
    assert not accepts(start)
    assert not accepts(f"{start}, a record 0, a record 1")
    assert not accepts(f"{start}, b assigned 0, b record 0, b record 1")
    assert not accepts(f"{start}, a revoked 0, a record 1")
    assert not accepts(f"{start}, a record 1, a record 2")
