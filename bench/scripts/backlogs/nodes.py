"""The brokers and readers of bench/backlogs."""

import os
import re
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from scripts.disks.processes import CLUSTER_ID, RINGLOG_PORT, Broker, Process, RunError, Site
from scripts.emulated.disk import Disk
from scripts.emulated.link import FAR_ADDRESS

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))
from tests.compat.driver.node_process import HTTP, wait_until_ready  # noqa: E402

TOPIC = "backlog"
RECORD_SIZE = 1024
CONTROLLER = f"127.0.0.1:{RINGLOG_PORT + 9}"


class Node(Broker):
    """A Ringlog broker with default settings, which can be restarted. Node 1 leads a cluster."""

    def __init__(self, site: Site, number: int, disk: Disk, settings: Sequence[str]) -> None:
        super().__init__(site, f"node-{number}", site.programs / "ringlog")
        site.stack.callback(self.kill)
        self.site, self.number, self.disk = site, number, disk
        port = RINGLOG_PORT + 10 * number
        self.address, self.metrics_address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        self.tls_address, self.far_address = f"127.0.0.1:{port + 2}", f"{FAR_ADDRESS}:{port + 3}"
        self.listeners = [f"PLAINTEXT://{self.address}"]
        self.advertised = list(self.listeners)
        self.settings = [
            f"node.id={number}", f"log.dirs={disk.directory}/data",
            f"metrics.listener={self.metrics_address}",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,FAR:PLAINTEXT,SSL:SSL,"
            "CONTROLLER:PLAINTEXT",
            *settings,
        ]

    def listen_far_away(self) -> None:
        self.listeners.append(f"FAR://0.0.0.0:{self.far_address.split(':')[1]}")
        self.advertised.append(f"FAR://{self.far_address}")

    def listen_with_tls(self) -> list[str]:
        """Returns the options with which kcat trusts the listener."""
        key, certificate = self.site.root / "key.pem", self.site.root / "certificate.pem"
        self.site.spawn(
            "openssl", *"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node".split(),
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate,
        ).finish()
        key.write_text(key.read_text() + certificate.read_text())
        self.listeners.append(f"SSL://{self.tls_address}")
        self.advertised.append(self.listeners[-1])
        self.settings += ["ssl.keystore.type=PEM", f"ssl.keystore.location={key}"]
        return ["-Xsecurity.protocol=ssl", f"-Xssl.ca.location={certificate}"]

    def join_cluster(self, is_far_away: bool) -> None:
        if is_far_away:
            self.listen_far_away()
        if self.number == 1:
            self.listeners.append(f"CONTROLLER://{CONTROLLER}")
        self.settings += [
            f"controller.quorum.voters=1@{CONTROLLER}", "controller.listener.names=CONTROLLER",
            f"process.roles={'broker,controller' if self.number == 1 else 'broker'}",
            f"inter.broker.listener.name={'FAR' if is_far_away else 'PLAINTEXT'}",
        ]
        self.configure()
        self.format_storage(CLUSTER_ID)

    def configure(self) -> None:
        lines = [f"listeners={','.join(self.listeners)}", *self.settings]
        self.write_properties(lines, [f"advertised.listeners={','.join(self.advertised)}"])

    def run(self, *arguments: str) -> str:
        return self.site.spawn("command", *self.program, *arguments).finish()

    def start(self) -> None:
        self.configure()
        self.launch()
        wait_until_ready(self)

    def restart_cold(self) -> None:
        """Empties the tail cache, and drops the node's files from the page cache."""
        self.terminate()
        drop_pages(self.disk)
        self.start()

    def metric(self, name: str) -> float:
        with HTTP.open(f"http://{self.metrics_address}/metrics", timeout=30) as response:
            text = response.read().decode()
        return sum(map(float, re.findall(rf"^ringlog_{name}(?:{{.*}})? (\S+)", text, re.M)))

    def create_topic(self, partition_count: int, replica_count: int) -> None:
        options = [f"--partitions={partition_count}", f"--replication-factor={replica_count}"]
        self.run("topic", "create", TOPIC, "-b", self.address, *options)

    def copy_rate(self, size: int) -> float:
        """Returns the bytes per second at which its logs grow from 20 to 90 % of `size`."""

        def reach(goal: float) -> tuple[float, float]:
            self.wait_until("copy", lambda: self.metric("log_size_bytes") >= goal)
            return time.monotonic(), self.metric("log_size_bytes")

        (began, first), (ended, last) = reach(0.2 * size), reach(0.9 * size)
        if last == first:
            raise RunError("the copy was too short to be measured; raise --backlog-mb")
        return (last - first) / (ended - began)


def fill(site: Site, address: str, size: int, batch_size: int) -> None:
    """Appends records with 100,000 keys to the topic."""
    records, value = site.root / "records", b"v" * (RECORD_SIZE - 6)
    with records.open("wb") as file:
        file.writelines(b"%06d:%b\n" % (it % 100_000, value) for it in range(size // RECORD_SIZE))
    options = [f"-b{address}", f"-t{TOPIC}", "-K:", f"-Xbatch.size={batch_size}", "-Xlinger.ms=50"]
    site.spawn("fill", "kcat", "-P", *options, "-l", records).finish()
    records.unlink()


def read(site: Site, address: str, records: range, *options: str) -> Process:
    """Starts kcat, which discards these offsets of partition 0."""
    return site.spawn(
        f"reader-{time.monotonic_ns()}", "kcat", "-C", "-q", f"-b{address}", f"-t{TOPIC}", "-p0",
        f"-o{records.start}", f"-c{len(records)}", "-f", "", "-Xqueued.min.messages=10000000",
        *options,
    )


def drop_pages(disk: Disk) -> None:
    for path in disk.directory.glob(f"data/{TOPIC}-*/0*"):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def anonymous_size(node: Node) -> int:
    status = Path(f"/proc/{node.child.pid}/status").read_text()
    return int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) << 10
