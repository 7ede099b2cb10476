"""One scenario's group: its topics, its member processes, and the checks on them."""

import json

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from driver.cluster import Cluster, Partition, eventually
from driver.records import check, check_equal
from group.feed import Feed
from group.history import History, Violation
from group.members import KcatMember, Kind, Member, Options

PARTITION_COUNT = 4
SESSION_MS = 6000
# Kafka's default for group.consumer.max.session.timeout.ms.
LONG_SESSION_MS = 60_000


class Group:
    def __init__(self, cluster: Cluster, feed: Feed, name: str) -> None:
        self.cluster = cluster
        self.feed = feed
        self.name = name
        self.partitions: list[Partition] = []
        self.pattern: str | None = None
        self.session_ms = SESSION_MS
        self.members: dict[str, Member] = {}
        self.history = History()
        self.events = cluster.directory / name / "events.jsonl"
        self.events.parent.mkdir()
        self.events.touch()
        self.events_position = 0

    def add_topic(self, suffix: str = "topic") -> str:
        """Creates a topic for the group to consume, and starts producing to it."""
        topic = f"{self.name}-{suffix}"
        self.cluster.create_topic(topic, PARTITION_COUNT)
        self.add_partitions([(topic, index) for index in range(PARTITION_COUNT)])
        return topic

    def add_partitions(self, partitions: list[Partition]) -> None:
        self.partitions += partitions
        self.feed.resume(partitions)

    def use_long_sessions(self) -> None:
        """Keeps sessions from expiring, for scenarios that assert the absence of a rebalance."""
        self.session_ms = LONG_SESSION_MS
        entry = ConfigEntry(
            "consumer.session.timeout.ms", str(LONG_SESSION_MS),
            incremental_operation=AlterConfigOpType.SET,
        )
        resource = ConfigResource(ResourceType.GROUP, self.name, incremental_configs=[entry])
        self.cluster.admin.incremental_alter_configs([resource])[resource].result()

    def join(self, name: str, kind: Kind, instance: str | None = None) -> None:
        properties = kind.properties(self.session_ms) | {
            "bootstrap.servers": self.cluster.address, "group.id": self.name, "client.id": name,
        }
        if instance:
            properties["group.instance.id"] = instance
        topics = [] if self.pattern else sorted({topic for topic, _ in self.partitions})
        options = Options(name, topics, self.pattern, properties)
        # A process that had this name before may have ended without revoking its partitions.
        self.read_events().owned.pop(name, None)
        member = KcatMember if kind.client == "kcat" else Member
        self.members[name] = member(kind, options, self.events)

    def stop(self, name: str) -> None:
        # kcat commits, but does not print, a record that arrives just after SIGTERM.
        paused = self.partitions if self.members[name].kind.client == "kcat" else []
        self.drain(paused)
        self.members[name].stop()
        del self.members[name]
        self.feed.resume(paused)

    def leave(self, name: str) -> None:
        """Stops a dynamic member, which must be out of the group before its session expires."""
        self.stop(name)
        eventually(
            lambda: check(name not in self.member_ids(), f"{name} is still a member"),
            self.session_ms / 1000 / 2,
        )

    def kill(self, name: str) -> None:
        self.members.pop(name).kill()

    def close(self) -> None:
        self.feed.pause(self.partitions)
        for name in list(self.members):
            self.kill(name)

    def member_ids(self) -> dict[str, str]:
        return self.cluster.describe(self.name).member_ids

    def read_events(self) -> History:
        for member in self.members.values():
            member.check_alive()
        if any(member.kind.client == "kcat" for member in self.members.values()):
            self.record_stored_commits()
        with self.events.open("rb") as file:
            file.seek(self.events_position)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self.events_position += len(line)
                self.history.add(json.loads(line))
        return self.history

    def record_stored_commits(self) -> None:
        """Treats the offsets that the coordinator returns as acknowledged."""
        stored = self.cluster.committed(self.name)
        with self.events.open("ab", buffering=0) as output:
            for (topic, index), offset in stored.items():
                event = {"member": "", "event": "committed", "topic": topic, "p": index}
                output.write(json.dumps(event | {"o": offset}).encode() + b"\n")

    def assignment(self) -> dict[str, list[Partition]]:
        """Returns the members' own view of their partitions."""
        history = self.read_events()
        return {name: sorted(history.owned[name]) for name in self.members}

    def check_assignment(self) -> None:
        """Checks that the assignment is disjoint and complete, and that the coordinator agrees."""
        assignment = self.assignment()
        owned = sorted(each for partitions in assignment.values() for each in partitions)
        check(owned == sorted(self.partitions), f"not disjoint and complete: {assignment}")
        check(all(assignment.values()), f"a member has no partition: {assignment}")
        described = self.cluster.describe(self.name)
        check_equal(described.state, "Stable", "group state")
        check_equal(described.assignment, sorted(assignment.items()), "described assignment")

    def await_commits(self, offsets: dict[Partition, int]) -> None:
        def attempt() -> None:
            committed = self.read_events().committed
            for partition, offset in offsets.items():
                found = committed.get(partition, 0)
                check(found >= offset, f"{partition} is committed at {found}, not yet at {offset}")

        eventually(attempt)

    def settle(self) -> None:
        """Waits for a stable assignment, and then for a new record's commit in every partition."""
        eventually(self.check_assignment)
        ends = self.feed.ends(self.partitions)
        self.await_commits({partition: end + 1 for partition, end in ends.items()})

    def drain(self, partitions: list[Partition]) -> dict[Partition, int]:
        """Stops producing to the partitions and waits until their end offsets are committed."""
        self.feed.pause(partitions)
        ends = self.feed.ends(partitions)
        self.await_commits(ends)
        return ends

    def check_commits_kept(self, acknowledged: dict[Partition, int]) -> None:
        stored = self.cluster.committed(self.name)
        if any(stored.get(partition, -1) < offset for partition, offset in acknowledged.items()):
            raise Violation(f"acknowledged {acknowledged}, but the coordinator has {stored}")

    def finish(self) -> None:
        """Checks the final assignment, the final offsets and every record."""
        ends = self.drain(self.partitions)
        eventually(self.check_assignment)
        check_equal(self.cluster.committed(self.name), ends, "committed offsets")
        self.read_events().check_consumed(self.feed.produced(self.partitions))
