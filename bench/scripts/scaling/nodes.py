"""The brokers of bench/scaling, and a client that sends them requests of an exact shape."""

import argparse
import resource
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))
from tests.compat.driver import node_process  # noqa: E402

WAIT_SECONDS_MAX = 300
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
TOPIC = "scaling"
# An array of one topic, up to the end of its name.
TOPICS = struct.pack(">ih", 1, len(TOPIC)) + TOPIC.encode()


class Broker(node_process.NodeProcess):
    def __init__(self, ringlog: str, stem: Path, address: str, metrics: str) -> None:
        self.address, self.metrics = address, metrics
        super().__init__(
            [ringlog], stem.with_suffix(".properties"), stem.with_suffix(".log"),
            probe=lambda: node_process.is_ready_at(metrics), timeout_s=WAIT_SECONDS_MAX,
            pause=lambda: time.sleep(0.1),
        )

    def totals(self) -> Counter[str]:
        """Returns each metric's sum over its labels, in thousandths."""
        totals: Counter[str] = Counter()
        with node_process.HTTP.open(f"http://{self.metrics}/metrics", timeout=30) as page:
            for line in page.read().decode().splitlines():
                if not line.startswith("#"):
                    name = line.split("{")[0].split()[0].removeprefix("ringlog_")
                    totals[name] += round(float(line.split()[-1]) * 1000)
        return totals

    def resident_mb(self) -> float:
        pages = int(Path(f"/proc/{self.child.pid}/statm").read_text().split()[1])
        return pages * resource.getpagesize() / 1e6

    def connect(self) -> socket.socket:
        host, port = self.address.split(":")
        return socket.create_connection((host, int(port)), WAIT_SECONDS_MAX)


@contextmanager
def started(
    args: argparse.Namespace, settings: Sequence[str], nodes: int = 1, log_dirs: int = 1
) -> Iterator[list[Broker]]:
    addresses = node_process.free_addresses(3 * nodes)
    voters = ",".join(f"{node + 1}@{each}" for node, each in enumerate(addresses[2::3]))
    with tempfile.TemporaryDirectory(dir=args.dir) as directory, ExitStack() as stack:
        brokers = []
        for node in range(nodes):
            address, metrics, controller = addresses[3 * node : 3 * node + 3]
            paths = ",".join(f"{directory}/{node}-{index}" for index in range(log_dirs))
            own = ["shard.spin.before.park.us=0", f"log.dirs={paths}", *settings]
            own += [f"metrics.listener={metrics}", f"listeners=PLAINTEXT://{address}"]
            if nodes > 1:
                own[-1] += f",CONTROLLER://{controller}"
                own += [f"node.id={node + 1}", f"controller.quorum.voters={voters}"]
                own += ["process.roles=broker,controller", "controller.listener.names=CONTROLLER"]
            brokers.append(Broker(args.ringlog, Path(directory, str(node)), address, metrics))
            brokers[-1].deploy(stack, own, CLUSTER_ID if nodes > 1 else None)
        try:
            node_process.wait_until_ready(*brokers)
        except node_process.NodeError as error:
            sys.exit(str(error))
        yield brokers


def run(*command: str) -> bytes:
    return subprocess.check_output(command, timeout=WAIT_SECONDS_MAX)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def with_length(data: bytes) -> bytes:
    """Prepends the length as a zigzag varint."""
    rest, prefix = 2 * len(data), bytearray()
    while rest >= 0x80:
        prefix.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*prefix, rest]) + data


def request(api_key: int, version: int, body: bytes) -> bytes:
    return struct.pack(">ihhih", 10 + len(body), api_key, version, 0, -1) + body


def produce_request(partitions: Sequence[int], value_size: int) -> bytes:
    """Returns a request with acks=all and one record for each partition."""
    now = int(time.time() * 1000)
    record = with_length(b"\0\0\0\1" + with_length(bytes(value_size)) + b"\0")
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
    batch = struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, crc32c(checked)) + checked
    head = struct.pack(">hhi", -1, -1, 30_000) + TOPICS + struct.pack(">i", len(partitions))
    batches = (struct.pack(">ii", each, len(batch)) + batch for each in partitions)
    return request(0, 3, head + b"".join(batches))


def fetch_request(offset: int) -> bytes:
    """Returns a consumer's request for partition 0."""
    head = struct.pack(">iiiib", -1, 100, 1, 1 << 20, 0)
    return request(1, 4, head + TOPICS + struct.pack(">iiqi", 1, 0, offset, 1 << 20))


def call(connection: socket.socket, frame: bytes) -> bytes:
    connection.sendall(frame)
    with connection.makefile("rb") as stream:
        response = stream.read(int.from_bytes(stream.read(4)))
    if not response:
        sys.exit("the broker closed a connection")
    return response


def try_produce(connection: socket.socket, frame: bytes) -> dict[int, int]:
    """Returns the error code of each partition."""
    results = call(connection, frame)[8 + len(TOPICS) : -4]
    return {each[0]: each[1] for each in struct.iter_unpack(">ihqq", results)}


def produce(connection: socket.socket, frame: bytes) -> None:
    if errors := set(try_produce(connection, frame).values()) - {0}:
        sys.exit(f"a Produce request failed with the error codes {sorted(errors)}")
