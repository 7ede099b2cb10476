"""Node faults and store outages under idempotent and transactional producers."""

import itertools
import random
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from driver.cluster import eventually
from driver.groups import Partition
from driver.records import check, check_equal
from replication import checker
from replication import transactor as transactions
from replication.load import PARTITION_COUNT, TOPIC, Load, number_of
from replication.rounds import PROCESS_FAULTS, Rounds, schedule
from replication.transactor import Transactor
from tiering.cluster import EARLIEST, EARLIEST_LOCAL, LATEST, TieredNodes
from tiering.numbered import REMOTE, TIERED, VALUE_SIZE, Numbered
from transaction.programs import CONFLUENT, JAVA

SHORT_LIVED = TIERED | {"segment.ms": "2000", "local.retention.ms": "2000"}
OUTAGES = ("killed", "paused")
# Two segments of two objects each, and a short active segment.
BULK_SEGMENT_SIZE, BULK_LOCAL_START, BULK_COUNT = 12_050_000, 240, 245
# Two clients read each transactional topic with two isolation levels.
READ_COUNT = 4

# Each partition's local log start offset and end offset.
Bounds = dict[Partition, tuple[int, int]]


class Faults:
    def __init__(self, nodes: TieredNodes, stack: ExitStack, rng: random.Random) -> None:
        self.nodes = nodes
        self.rng = rng
        self.load = stack.enter_context(closing(Load(nodes)))
        self.rounds = Rounds(nodes, self.load, rng)
        # The clients use these topics instead of creating their own.
        self.counts = {TOPIC: PARTITION_COUNT} | {
            f"transactions-{client.name}": transactions.PARTITION_COUNT
            for client in (JAVA, CONFLUENT)
        }
        for topic, count in self.counts.items():
            nodes.create_topic(topic, count, SHORT_LIVED)
        self.load.start()
        self.transactors = [
            stack.enter_context(closing(Transactor(nodes, client))) for client in (JAVA, CONFLUENT)
        ]
        self.partitions = [
            (topic, index) for topic, count in self.counts.items() for index in range(count)
        ]

    def wait_for_writes(self) -> None:
        self.rounds.wait_for_writes()
        for transactor in self.transactors:
            transactor.wait_for_commit()

    def wait_until_remote(self) -> None:
        """Waits until all records so far have left the local logs."""
        self.wait_for_writes()
        ends = {each: self.nodes.offset(each, LATEST) for each in self.partitions}
        for partition, end in ends.items():
            self.nodes.wait_for_local_start(partition, end)

    def outage(self, kind: str) -> None:
        """Kills a leader and restarts it while the store is down. Writes must continue."""
        def is_noticed() -> None:
            failing = self.nodes.metrics()["remote_failing_partitions"]
            check(failing > 0, "no partition reports the outage")

        eventually(self.rounds.elect_preferred_leaders)
        with getattr(self.nodes.store, kind)():
            eventually(is_noticed)
            self.wait_for_writes()
            victim = self.nodes.leader(self.rng.choice(self.partitions))
            self.nodes[victim].kill()
            self.rounds.fail_over(victim)
            self.wait_for_writes()
            self.nodes.start(victim)
            eventually(self.nodes.check_in_sync)
            self.wait_for_writes()
        self.rounds.settle()

    def replace_node(self) -> str:
        """Gives a node empty disks. It must copy only the local logs, and then serve everything."""
        nodes = self.nodes
        bulk = Numbered(nodes, "bulk", REMOTE | {"segment.bytes": str(BULK_SEGMENT_SIZE)})
        # The first of these two producers has no local record.
        bulk.produce(BULK_LOCAL_START)
        bulk.produce(BULK_COUNT - BULK_LOCAL_START)
        nodes.wait_for_local_start(bulk.partition, BULK_LOCAL_START)
        victim = nodes.partitions()[bulk.partition].replicas[0]
        nodes.replace_disks(victim)
        eventually(nodes.check_in_sync)
        metrics = nodes.metrics(victim)
        copied = metrics["replicated_bytes_total"] + metrics["remote_downloaded_bytes_total"]
        remote_size = BULK_LOCAL_START * VALUE_SIZE
        local_size = (BULK_COUNT - BULK_LOCAL_START) * VALUE_SIZE
        # The rest of what it copied is the other topics' local logs.
        check(local_size <= copied < remote_size, f"node {victim} copied {copied:.0f} bytes")
        segments = nodes[victim].partition_directory(bulk.partition).glob("*.log")
        check_equal([int(each.stem) for each in segments], [BULK_LOCAL_START], "its segments")
        eventually(self.rounds.elect_preferred_leaders)
        with self.served_from_store(remote_size):
            bulk.verify()
        request = {"Topics": [{"Name": bulk.name, "PartitionIndexes": [0]}]}
        (topic,) = nodes.call("DescribeProducers", 0, request, victim)["Topics"]
        producers = topic["Partitions"][0]["ActiveProducers"]
        sequences = sorted(each["LastSequence"] + 1 for each in producers)
        check_equal(sequences, [BULK_COUNT - BULK_LOCAL_START, BULK_LOCAL_START], "next sequences")
        self.rounds.settle()
        total = nodes.metrics()["remote_size_bytes"]
        return f"replaced node {victim}: {copied / 1e6:.1f} MB copied, {total / 1e6:.1f} MB remote"

    def run(self, count: int) -> Iterator[str]:
        """Runs `count` node faults, and an outage after every other one. Yields what has passed."""
        self.rounds.settle()
        outages = itertools.cycle(OUTAGES)
        plan = itertools.islice(schedule(list(PROCESS_FAULTS), self.rng), count)
        for number, (fault, target) in enumerate(plan):
            self.wait_until_remote()
            yield self.rounds.run(fault, target)[0]
            if self.nodes.store and number % 2 == 0:
                self.wait_until_remote()
                self.outage(kind := next(outages))
                yield f"kill of a leader while the store is {kind}"
        if self.nodes.store:
            self.wait_until_remote()
            yield self.replace_node()
        self.wait_until_remote()

    @contextmanager
    def served_from_store(self, size: int) -> Iterator[None]:
        """Checks that the reads in the block get at least `size` bytes from the store."""
        def total() -> float:
            return self.nodes.metrics()["fetched_remote_bytes_total"] if self.nodes.store else 0

        before = total()
        yield
        if self.nodes.store:
            served = total() - before
            check(served >= size, f"the store served {served:.0f} bytes, not {size}")

    def stop_writes(self) -> Bounds:
        """Stops the producers so that most of each log, but not all of it, is only remote."""
        for topic in self.counts:
            self.nodes.alter_topic(topic, {"local.retention.ms": "-2"})
        self.wait_for_writes()
        self.load.flush()
        for transactor in self.transactors:
            transactor.stopping.set()
            transactor.running.result()
        bounds = {}
        for partition in self.partitions:
            start, local_start, end = (
                self.nodes.offset(partition, each) for each in (EARLIEST, EARLIEST_LOCAL, LATEST)
            )
            check_equal(start, 0, f"the log start offset of {partition}")
            check(end / 2 < local_start < end, f"{partition} is local from {local_start} to {end}")
            bounds[partition] = (local_start, end)
        return bounds

    def remote_only_size(self, topic: str, bounds: Bounds) -> int:
        """Returns the size of a topic's batches below the local log starts."""
        parts = []
        for key, size in (self.nodes.objects(topic) if self.nodes.store else {}).items():
            if found := re.search(r"/(\d+)/segments/(\d+)-(.*)-\d+/\d+\.log$", key):
                parts.append((int(found[1]), int(found[2]), found[3], size))
        sizes: dict[tuple[int, int], int] = {}
        for index, base, term, size in parts:
            # A later leader has uploaded the offsets of an orphan again.
            is_orphan = any(it[0] == index and it[1] <= base and it[2] > term for it in parts)
            if base < bounds[topic, index][0] and not is_orphan:
                sizes[index, base] = min(size, sizes.get((index, base), size))
        check(sizes or not self.nodes.store, f"the store has no segment of {topic}")
        return sum(sizes.values())

    def verify(self) -> str:
        """Reads everything with librdkafka and with Java."""
        bounds = self.stop_writes()
        local_starts, ends = zip(*(bounds[TOPIC, at] for at in range(PARTITION_COUNT)), strict=True)
        eventually(lambda: self.load.check_commits(list(ends)))
        remote_size = self.remote_only_size(TOPIC, bounds)
        with self.served_from_store(remote_size):
            log = checker.read_log(self.nodes, list(ends))
        for producer in self.load.producers:
            checker.check_producer(log, producer.name, producer.acks)
        for consumer in self.load.consumers:
            checker.check_consumer(log, consumer.group, consumer.records)
        java = self.transactors[0].program
        with self.served_from_store(remote_size):
            for index, records in enumerate(log):
                read = java.call("read", topic=TOPIC, p=index, isolation="read_committed")
                numbers = [(offset, number_of(value)) for offset, value in read["records"]]
                expected = [(offset, number) for offset, (_, number) in enumerate(records)]
                check_equal(numbers, expected, f"what Java read from partition {index}")
        for writer in self.transactors:
            with self.served_from_store(READ_COUNT * self.remote_only_size(writer.topic, bounds)):
                self.verify_transactions(writer)
        committed = sum(len(each.committed) for each in self.transactors)
        return (
            f"read {sum(ends)} records once and in order, {sum(local_starts) / sum(ends):.0%} of"
            f" them from the store, and exactly the {committed} committed transactions"
        )

    def verify_transactions(self, writer: Transactor) -> None:
        """Both clients read exactly the committed records, although aborted ones are stored."""
        for reader, index in itertools.product(self.transactors, range(self.counts[writer.topic])):
            committed, everything = (
                [value for _, value in reader.program.call(
                    "read", topic=writer.topic, p=index, isolation=isolation
                )["records"]]
                for isolation in ("read_committed", "read_uncommitted")
            )
            what = f"what {reader.program.client.name} read from {writer.topic}-{index}"
            check_equal(committed, writer.committed, what)
            check(len(everything) > len(committed), f"{what} has no aborted record")
            check_equal(everything, [str(1 + each) for each in range(len(everything))], what)


def faults(nodes: TieredNodes, seed: int, round_count: int) -> None:
    start = time.monotonic()
    with ExitStack() as stack:
        test = Faults(nodes, stack, random.Random(seed))
        for title in test.run(round_count):
            print(f"       {time.monotonic() - start:5.1f} s  {title}", flush=True)
        print(test.verify(), flush=True)
