"""Moves applications from Kafka to three nodes with `ringlog mirror`."""

import base64
import json
import random
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic

from driver import groups, process
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.nodes import NODE_IDS, Nodes
from driver.records import check, check_equal
from group.members import Kind, Member, Options
from mirroring import checker
from mirroring.load import (
    EVENTS,
    LEDGER,
    PARTITION_COUNT,
    TOPICS,
    TRANSACTIONAL_ID,
    Load,
    partitions_of,
)
from mirroring.source import USER, Source
from mirroring.surprises import Surprises
from secure.tokens import password
from transaction.programs import CONFLUENT, JAVA, Producer, Program
from transaction.reading import read_all

NAME = "old"
LATE, UNMATCHED = "app.late", "other"
# Each group has the name of its client.
GROUPS = ("java", "confluent-kafka")
CONSUMED = partitions_of(EVENTS, LEDGER)
WRONG_SECRET = "a-wrong-secret"
SESSION_MS = 45_000


@dataclass(frozen=True)
class Part:
    version: str
    installer: str
    # A source's brokers are killed only if it has several.
    broker_count: int = 1
    is_secure: bool = False
    is_tiered: bool = False


def committed(bootstrap: str, group: str) -> dict[groups.Partition, int]:
    found = groups.call(bootstrap.split(",")[0], "FindCoordinator", 2, {"Key": group})
    groups.check_code(found)
    stored = groups.stored_offsets(f"{found['Host']}:{found['Port']}", group)
    return {partition: each["CommittedOffset"] for partition, each in stored.items()}


class Migration:
    def __init__(self, source: Source, nodes: Nodes) -> None:
        self.source, self.nodes = source, nodes
        self.kafka = Connection(source.bootstrap)
        self.printed = nodes.directory / "commands.log"
        for topic, configs in (TOPICS | {UNMATCHED: {}}).items():
            self.create_topic(topic, configs)
        self.load = Load(self.kafka)

    def create_topic(self, name: str, configs: dict[str, str]) -> None:
        topic = NewTopic(name, PARTITION_COUNT, len(self.source.nodes), config=configs)
        self.kafka.admin.create_topics([topic])[name].result()

    def ringlog(self, *arguments: object, code: int = 0) -> str:
        command = [self.nodes.binary, *arguments, "-b", self.nodes.bootstrap]
        done = subprocess.run(command, input="x\n", capture_output=True, text=True, timeout=300)
        with self.printed.open("a") as log:
            print("$", *arguments, f"\n{done.stdout}{done.stderr}", file=log)
        check(done.returncode == code, f"{arguments} exited with {done.returncode}: {done.stderr}")
        return done.stderr if code else done.stdout

    def create(self, part: Part) -> None:
        eventually(lambda: checker.check_compacted(self.source.bootstrap))
        start = TopicPartition(EVENTS, 0, 2)
        for result in self.kafka.admin.delete_records([start]).values():
            result.result()
        command = ["mirror", "create", NAME, "--from", self.source.mirror_address]
        command += ["--topics", r"app\..*"]
        if part.is_tiered:
            command += ["-c", "remote.storage.enable=true", "-c", "local.retention.ms=1s"]
        if part.is_secure:
            command += ["--acls", "--source-config"]
            error = self.ringlog(*command, self.source.client_file("wrong", WRONG_SECRET), code=1)
            check("authentication" in error, f"a wrong password gives: {error}")
            command.append(self.source.client_file("source"))
        self.ringlog(*command)
        self.wait_for_partitions(partitions_of(*TOPICS))
        error = self.ringlog("produce", "-t", EVENTS, code=1)
        check("mirror" in error, f"a write to the copy gives: {error}")

    def wait_for_partitions(self, expected: list[groups.Partition]) -> None:
        def exist() -> None:
            found = [each for each in self.nodes.partitions() if not each[0].startswith("__")]
            check_equal(sorted(found), sorted(expected), "the mirrored partitions")

        eventually(exist)

    def change_topics(self) -> None:
        self.create_topic(LATE, {})
        self.wait_for_partitions(partitions_of(*TOPICS, LATE))
        more = NewPartitions(LATE, PARTITION_COUNT + 1)
        self.kafka.admin.create_partitions([more])[LATE].result()
        setting = "retention.ms=123456789"
        alter = [self.nodes.binary, "topic", "alter", LATE, "-s", setting]
        process.run([*alter, "-b", self.source.bootstrap])
        self.wait_for_partitions([*partitions_of(*TOPICS, LATE), (LATE, PARTITION_COUNT)])
        describe = ("config", "describe", "-t", LATE)
        eventually(lambda: check(setting in self.ringlog(*describe), f"{setting} did not follow"))
        print("a new topic, a new partition and a setting followed")

    def wait_for_tiering(self) -> None:
        def is_remote() -> None:
            for partition in partitions_of(EVENTS):
                local = checker.start_offset(self.nodes.bootstrap, partition, is_local=True)
                start = checker.start_offset(self.nodes.bootstrap, partition)
                check(local > start, f"all of {partition} is on the disk")

        eventually(is_remote)
        print("the first records of the copy are only in the remote store")

    def kill_round(self, rng: random.Random) -> None:
        """Kills a node, and a broker of the source that leads a partition."""
        victim, brokers = rng.choice(NODE_IDS), []
        if len(self.source.nodes) > 1:
            leader = eventually(lambda: checker.leader(self.source.bootstrap, rng.choice(CONSUMED)))
            brokers = [each for each in self.source.nodes if each.address == leader]
        for node in [*brokers, self.nodes[victim]]:
            node.kill()
        self.load.advance(25)
        self.nodes.start(victim)
        self.source.launch(*brokers)
        eventually(self.nodes.check_in_sync)
        print(f"killed and restarted node {victim}", *(f"and Kafka {it.id}" for it in brokers))

    @contextmanager
    def members(self, bootstrap: str, events: Path, reset: str) -> Iterator[None]:
        with ExitStack() as stack:
            members = []
            for group in GROUPS:
                kind = Kind(group, "classic", "range")
                properties = kind.properties(SESSION_MS) | {
                    "bootstrap.servers": bootstrap, "group.id": group,
                    "isolation.level": "read_committed", "auto.offset.reset": reset,
                }
                options = Options(group, [EVENTS, LEDGER], None, properties)
                members.append(Member(kind, options, events))
                stack.callback(members[-1].kill)
            yield
            for member in members:
                member.stop()

    def consume_on_source(self) -> dict[str, dict[groups.Partition, int]]:
        """Returns the offsets at which each group has stopped."""
        def positions() -> dict[str, dict[groups.Partition, int]]:
            found = {group: committed(self.source.bootstrap, group) for group in GROUPS}
            check(all(each.keys() == set(CONSUMED) for each in found.values()), f"commits: {found}")
            return found

        with self.members(self.source.bootstrap, self.source.root / "events", "earliest"):
            eventually(positions)
        return eventually(positions)

    def produce_on_copy(self) -> None:
        """The new producers get IDs that the source's producers have in the copied batches."""
        before = read_all(self.source.bootstrap, CONSUMED)
        added: dict[str, list[bytes]] = {EVENTS: [], LEDGER: []}
        for client in (CONFLUENT, JAVA):
            idempotent = Connection(self.nodes.bootstrap).producer()
            for index in range(PARTITION_COUNT):
                idempotent.produce(EVENTS, client.name, partition=index)
            check_equal(idempotent.flush(TIMEOUT_S), 0, "undelivered records")
            added[EVENTS].append(client.name.encode())
            log = self.nodes.directory / "transact.log"
            with closing(Program(client, self.nodes.bootstrap, log)) as program:
                producer = Producer(program, TRANSACTIONAL_ID)
                for end in ("commit", "abort"):
                    producer.begin_and_send(LEDGER, f"{client.name} {end}", PARTITION_COUNT)
                    producer.call(end)
            added[LEDGER].append(f"{client.name} commit".encode())

        def are_appended() -> None:
            for partition, entries in read_all(self.nodes.bootstrap, CONSUMED).items():
                count = len(before[partition])
                check_equal(entries[:count], before[partition], f"old records of {partition}")
                values = [each.value for each in entries[count:]]
                check_equal(values, added[partition[0]], f"new records of {partition}")

        eventually(are_appended)
        print("idempotent and transactional producers work, and the open transaction is aborted")

    def consume_on_copy(self, positions: dict[str, dict[groups.Partition, int]]) -> None:
        stored, file = read_all(self.nodes.bootstrap, CONSUMED), self.nodes.directory / "events"

        def are_exact() -> None:
            found = {(group, each): [] for group in GROUPS for each in CONSUMED}
            for event in map(json.loads, file.read_text().split("\n")[:-1]):
                if event["event"] == "record":
                    found[event["member"], (event["topic"], event["p"])].append(event["o"])
            for (group, partition), offsets in found.items():
                position = positions[group][partition]
                expected = [each.offset for each in stored[partition] if each.offset >= position]
                check_equal(offsets, expected, f"what {group} read from {partition}")

        with self.members(self.nodes.bootstrap, file, "latest"):
            eventually(are_exact)
        are_exact()
        print("both groups continued with nothing skipped or repeated")

    def check_secret(self) -> None:
        """Searches the nodes' logs and data, and the output of every command."""
        check(f"User:{USER}" in self.ringlog("acl", "list"), "the ACLs did not follow")
        self.ringlog("config", "describe", "-t", EVENTS, "--all")
        self.ringlog("config", "describe", "--broker", "1", "--all")
        for node_id in NODE_IDS:
            self.nodes[node_id].kill()
        secrets = [password(USER).encode(), WRONG_SECRET.encode()]
        secrets += [base64.b64encode(each) for each in secrets]
        path, files_with_path = bytes(self.source.client_file("source")), 0
        for file in self.nodes.directory.rglob("*"):
            if file.is_file() and not file.is_relative_to(self.source.root):
                content = file.read_bytes()
                check(not any(each in content for each in secrets), f"{file} has the secret")
                files_with_path += "__cluster_metadata" in str(file) and path in content
        check(files_with_path > 0, "the search did not find the mirror's metadata record")
        print("the secret is in no log, response or metadata file")

    def run(self, part: Part, rounds: int, rng: random.Random) -> None:
        self.load.advance()
        self.create(part)
        self.change_topics()
        if part.is_tiered:
            self.wait_for_tiering()
        for _ in range(rounds):
            self.kill_round(rng)
        positions = self.consume_on_source()
        self.load.advance()
        self.load.stop_in_transaction()
        sides = (self.source.bootstrap, self.nodes.bootstrap)
        try:
            count = eventually(lambda: checker.check_copy(*sides, self.load))
        finally:
            self.ringlog("mirror", "status", "--json")
        print(f"{count} batches are identical, and the compacted topics have the same records")
        self.ringlog("mirror", "promote", NAME)
        self.produce_on_copy()
        self.consume_on_copy(positions)
        self.ringlog("mirror", "delete", NAME)
        if part.is_secure:
            self.check_secret()
        elif not part.is_tiered:
            Surprises(self.source, self.nodes, self.ringlog).run()


def run(nodes: Nodes, part: Part, rounds: int, rng: random.Random) -> None:
    root = nodes.directory / "source"
    root.mkdir()
    with closing(Source(root, part.version, part.broker_count, part.is_secure)) as source:
        source.start()
        migration = Migration(source, nodes)
        with closing(migration.load):
            migration.run(part, rounds, rng)
