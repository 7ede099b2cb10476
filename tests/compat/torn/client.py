"""Writes one partition and reads each of its replicas.

Client libraries neither send given bytes nor read from a given replica, so this sends requests.
"""

import contextlib
import random
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from differential.schema import message
from driver import wire
from driver.cluster import TIMEOUT_S, eventually
from driver.groups import check_code
from driver.nodes import Node, Nodes
from driver.records import Mismatch, check
from torn.ledger import PREFIX, Ledger
from torn.workloads import Workload

PRODUCE_VERSION = 8
LEADER_EPOCH_END = 1 << 31
# The batches in flight fill at most this part of a segment.
WINDOWS_PER_SEGMENT = 10
SEGMENTS_PER_SECOND_MAX = 1


class Violation(Exception):
    """The broker broke a guarantee. Unlike a Mismatch, this is never retried."""


@contextlib.contextmanager
def guaranteed(subject: str) -> Iterator[None]:
    try:
        yield
    except Mismatch as mismatch:
        raise Violation(f"{subject}: {mismatch}") from None


@dataclass(frozen=True)
class Leader:
    node: Node
    epochs: range

    def connect(self) -> socket.socket:
        connection = socket.create_connection(wire.split(self.node.address), wire.TIMEOUT_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection


class Client:
    def __init__(self, nodes: Nodes, workload: Workload, seed: int) -> None:
        self.nodes = nodes
        self.workload = workload
        self.rng = random.Random(seed)
        self.ledger = Ledger()
        self.survives_power_cuts = workload.flushes_before_ack and workload.acks == -1
        self.connection: socket.socket | None = None

    def find_leader(self) -> Leader:
        request = {"Topics": [{"Name": self.workload.topic}]}
        (topic,) = self.nodes.call("Metadata", 8, request)["Topics"]
        check_code(topic)
        (partition,) = topic["Partitions"]
        check(partition["LeaderId"] in self.nodes.reachable(), f"no running leader: {topic}")
        epoch = partition["LeaderEpoch"]
        # In a cluster, the epoch can rise while the leader runs.
        end = epoch + 1 if len(self.nodes.all) == 1 else LEADER_EPOCH_END
        return Leader(self.nodes[partition["LeaderId"]], range(epoch, end))

    def next_window(self, leader: Leader) -> list[bytes]:
        count = self.rng.randint(1, self.workload.batches_per_segment // WINDOWS_PER_SEGMENT)
        offsets = range(self.ledger.end_offset, self.ledger.end_offset + count)
        return [self.workload.batch_at(offset, leader.epochs.start) for offset in offsets]

    def send(self, connection: socket.socket, batches: list[bytes], acks: int) -> Iterator[int]:
        """Pipelines a request for each batch, and yields their offsets."""
        request, response = message("ProduceRequest"), message("ProduceResponse")
        for batch in batches:
            topic = {"Name": self.workload.topic, "PartitionData": [{"Records": batch}]}
            content = {"Acks": acks, "TimeoutMs": 1000 * TIMEOUT_S, "TopicData": [topic]}
            self.ledger.sent(batch)
            body = request.encode(content, PRODUCE_VERSION)
            wire.send_request(connection, request.api_key, PRODUCE_VERSION, body)
        for _ in batches:
            content = response.decode(wire.receive_response(connection), PRODUCE_VERSION)
            (result,) = content["Responses"][0]["PartitionResponses"]
            check_code(result)
            yield result["BaseOffset"]

    def produce(self, leader: Leader, connection: socket.socket, batches: list[bytes]) -> None:
        offsets = self.send(connection, batches, self.workload.acks)
        for batch, offset in zip(batches, offsets, strict=True):
            with guaranteed(self.workload.topic):
                self.ledger.acknowledged(batch, offset, leader.epochs)

    def find_end(self) -> None:
        """Appends one batch. Its acknowledgement also commits what a crash has left before it."""
        def attempt() -> None:
            leader = self.find_leader()
            with leader.connect() as connection:
                self.produce(leader, connection, [self.workload.batch_of(self.workload.batch_size)])

        eventually(attempt)

    def append_uncommitted(self, leader: Leader) -> None:
        """Appends to a leader whose followers are down, unless it has resigned."""
        with contextlib.suppress(Mismatch), leader.connect() as connection:
            list(self.send(connection, self.next_window(leader), acks=1))

    def stream(self, leader: Leader, stop: threading.Event) -> None:
        """Produces until `stop` is set or a request fails."""
        rate_max = SEGMENTS_PER_SECOND_MAX * self.workload.batches_per_segment
        with contextlib.suppress(Mismatch, OSError), leader.connect() as self.connection:
            while not stop.is_set():
                batches = self.next_window(leader)
                due = time.monotonic() + len(batches) / rate_max
                self.produce(leader, self.connection, batches)
                stop.wait(due - time.monotonic())

    def interrupt(self) -> None:
        """Ends a stream's wait for responses."""
        if self.connection:
            with contextlib.suppress(OSError):
                self.connection.shutdown(socket.SHUT_RDWR)

    def fetch(self, node_id: int, offset: int) -> dict[str, Any]:
        query = {"FetchOffset": offset, "PartitionMaxBytes": wire.FETCH_SIZE_MAX}
        request = {"Topics": [{"Topic": self.workload.topic, "Partitions": [query]}]}
        response = self.nodes.call("Fetch", 11, request, node_id)
        (result,) = response["Responses"][0]["Partitions"]
        where = f"{self.workload.topic} at offset {offset} on node {node_id}"
        check(result["Records"], f"no records in {where}: {result}")
        return result

    def read_replica(self, node_id: int) -> tuple[int, list[bytes]]:
        """Returns the replica's log start offset and its batches."""
        start_offset = self.fetch(node_id, self.ledger.end_offset - 1)["LogStartOffset"]
        batches: list[bytes] = []
        while start_offset + len(batches) < self.ledger.end_offset:
            fetched = split_batches(self.fetch(node_id, start_offset + len(batches))["Records"])
            check(fetched, f"node {node_id} sent no whole batch of {self.workload.topic}")
            batches += fetched
        return start_offset, batches

    def check_replica(self, node_id: int) -> int:
        """Returns the number of batches compared."""
        start_offset, batches = eventually(lambda: self.read_replica(node_id))
        with guaranteed(f"{self.workload.topic} on node {node_id}"):
            self.ledger.check_replica(start_offset, batches)
            if start_offset > 0 and self.survives_power_cuts:
                # Retention also counts unacknowledged batches, which a crash may remove.
                size = sum(map(len, batches))
                check(size >= self.workload.retention_size // 2, f"only {size} bytes are retained")
        return len(batches)


def split_batches(records: bytes) -> list[bytes]:
    """Returns the whole batches of a Fetch response."""
    batches = []
    position = 0
    for _ in wire.parse(records):
        end = position + 12 + PREFIX.unpack_from(records, position)[1]
        batches.append(records[position:end])
        position = end
    return batches
