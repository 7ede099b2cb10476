"""Starts Ringlog and Kafka clusters on loopback, and prints comparisons of them."""

import argparse
import json
import os
import shlex
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

NODE_IDS = (1, 2, 3)
WAIT_SECONDS_MAX = 300
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
# The options of kafka-server-start.sh.
JVM = "-Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
MODES = ["power-safe", "kill-safe"]
SETTINGS = [
    "process.roles=broker,controller",
    "controller.listener.names=CONTROLLER",
    # Frees a run's disk space before the next run.
    "log.segment.delete.delay.ms=100",
]

Samples = dict[str, dict[str, list[float]]]
Results = Iterator[tuple[str, str, float]]


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def output_of(command: list[str]) -> bytes:
    done = subprocess.run(command, capture_output=True, timeout=WAIT_SECONDS_MAX)
    if done.returncode != 0:
        sys.exit(f"{shlex.join(command)} failed:\n{done.stderr.decode()[-4000:]}")
    return done.stdout


class Cluster:
    """Combined broker and controller nodes. Every partition has a replica on each."""

    def __init__(
        self, name: str, args: argparse.Namespace, directory: Path, nodes: Sequence[int]
    ) -> None:
        self.name = name
        self.args = args
        self.directory = directory
        self.addresses = {node: free_address() for node in nodes}
        self.bootstrap = ",".join(self.addresses.values())
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        java = ["java", *JVM.split(), "-cp", f"{args.kafka_jars}/*"]
        self.format_command = [*java, "kafka.tools.StorageTool", "format"]
        self.start_command = [*java, "kafka.Kafka"]
        self.settings = ["log.index.size.max.bytes=131072"]
        if name == "Ringlog":
            self.format_command = [args.ringlog, "format"]
            self.start_command = [args.ringlog, "start", "-c"]
            self.settings = ["metrics.listener=", *args.overrides]

    def file(self, node: int, suffix: str) -> Path:
        return self.directory / f"node-{node}{suffix}"

    def format(self, settings: Sequence[str]) -> None:
        controllers = {node: free_address() for node in self.addresses}
        count, majority = len(controllers), len(controllers) // 2 + 1
        replication = [
            f"default.replication.factor={count}",
            f"offsets.topic.replication.factor={count}",
            f"transaction.state.log.replication.factor={count}",
            f"min.insync.replicas={majority}",
            f"transaction.state.log.min.isr={majority}",
        ]
        voters = ",".join(f"{node}@{address}" for node, address in controllers.items())
        for node, address in self.addresses.items():
            own = [
                f"node.id={node}",
                f"log.dirs={self.file(node, '')}",
                f"listeners=PLAINTEXT://{address},CONTROLLER://{controllers[node]}",
                f"controller.quorum.voters={voters}",
            ]
            properties = self.file(node, ".properties")
            lines = [*SETTINGS, *replication, *own, *settings, *self.settings]
            properties.write_text("\n".join(lines))
            output_of([*self.format_command, "--cluster-id", CLUSTER_ID, "-c", str(properties)])

    def start(self, *nodes: int) -> None:
        for node in nodes:
            with self.file(node, ".log").open("ab") as log:
                command = [*self.start_command, str(self.file(node, ".properties"))]
                self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)
        self.wait_until("did not start", self.is_in_sync)

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def wait_until(self, failure: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            for node, process in self.processes.items():
                if process.poll() is not None or time.monotonic() > deadline:
                    log = self.file(node, ".log").read_text(errors="replace")[-4000:]
                    sys.exit(f"{self.name} {failure}. The log of node {node}:\n{log}")
            time.sleep(0.2)

    def is_in_sync(self, partition_count_min: int = 0) -> bool:
        """Whether every node reports all brokers, and all replicas in sync everywhere."""
        for address in self.addresses.values():
            done = subprocess.run(["kcat", "-LJ", "-m", "2", "-b", address], capture_output=True)
            if done.returncode != 0:
                return False
            metadata = json.loads(done.stdout)
            isrs = [each["isrs"] for topic in metadata["topics"] for each in topic["partitions"]]
            are_full = {len(each) for each in (metadata["brokers"], *isrs)} == {len(self.addresses)}
            if not are_full or len(isrs) < partition_count_min:
                return False
        return True

    def cpu_seconds(self) -> list[float]:
        """Returns the user and system time of each node."""
        stats = [Path(f"/proc/{each.pid}/stat").read_text() for each in self.processes.values()]
        fields = [stat.rsplit(")", 1)[1].split() for stat in stats]
        return [(int(each[11]) + int(each[12])) / os.sysconf("SC_CLK_TCK") for each in fields]

    def resident_mb(self) -> list[float]:
        stats = [Path(f"/proc/{each.pid}/statm").read_text() for each in self.processes.values()]
        return [int(stat.split()[1]) * os.sysconf("SC_PAGESIZE") / 1e6 for stat in stats]

    def produce(self, options: str) -> Any:
        """Runs `bench produce`, keeps its topic and returns its report."""
        common = "produce --json --keep --acks all --raw-seconds 0"
        command = [self.args.bench, *f"{common} {options}".split(), "-b", self.bootstrap]
        return json.loads(output_of(command))

    def topic(self, words: str) -> None:
        output_of([self.args.ringlog, "topic", *words.split(), "-b", self.bootstrap])

    def has_partitions(self) -> bool:
        """Whether a node has a directory of a partition that is not internal, even if deleted."""
        return any(self.directory.glob("node-*/[!_.]*-[0-9]*/"))

    def delete_topic(self, report: Any) -> None:
        self.topic(f"delete {report['kept'].removeprefix('topic ')}")
        self.wait_until("did not delete the topic", lambda: not self.has_partitions())
        os.sync()


@contextmanager
def started(
    name: str, args: argparse.Namespace, nodes: Sequence[int] = NODE_IDS,
    settings: Sequence[str] = (),
) -> Iterator[Cluster]:
    # Without a handler, SIGTERM would leave the nodes running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        cluster = Cluster(name, args, Path(directory).resolve(), nodes)
        try:
            cluster.format(settings)
            cluster.start(*nodes)
            yield cluster
        finally:
            for node in list(cluster.processes):
                cluster.kill(node)


def print_table(names: list[str], samples: Samples) -> None:
    titles = ["figure", *names, *(["Ringlog / Kafka"] if len(names) == 2 else [])]
    print("|", " | ".join(titles), "|")
    print("|---" * len(titles) + "|")
    for figure, by_broker in samples.items():
        runs = [by_broker[name] for name in names]
        medians = [statistics.median(values or [0]) for values in runs]
        cells = [
            f"{median:.2f} ({min(values):.2f} to {max(values):.2f})" if values else "n/a"
            for median, values in zip(medians, runs, strict=True)
        ]
        if len(names) == 2:
            cells.append(f"{medians[0] / medians[1]:.2f}" if medians[1] > 0 else "n/a")
        print(f"| {figure} |", " | ".join(cells), "|")


def print_results(names: list[str], results: Results) -> None:
    samples: Samples = defaultdict(lambda: defaultdict(list))
    for figure, name, value in results:
        samples[figure][name].append(value)
        print(f"{name}: {figure}: {value:.2f}", file=sys.stderr)
    print("Median (range).\n")
    print_table(names, samples)
