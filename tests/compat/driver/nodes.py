"""A cluster of three combined broker and controller nodes, Ringlog or Kafka, as real processes."""

import argparse
import base64
import shutil
import signal
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from driver import broker, kafka, wire
from driver.cluster import eventually
from driver.groups import Partition, call, check_code
from driver.network import Loopback
from driver.node_process import Command, NodeProcess, wait_until_ready
from driver.records import check, check_equal

NODE_IDS = (1, 2, 3)
START_TIMEOUT_S = 180
STOP_TIMEOUT_S = 90
LOG_LINE_COUNT = 15
TOPIC_ALREADY_EXISTS = 36
LATEST_OFFSET = -1
SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "auto.create.topics.enable": "false",
    "min.insync.replicas": 2,
    "offsets.topic.replication.factor": 3,
    "offsets.topic.num.partitions": 6,
    "transaction.state.log.num.partitions": 6,
    "group.initial.rebalance.delay.ms": 0,
}


def add_cluster_arguments(parser: argparse.ArgumentParser) -> None:
    target = parser.add_mutually_exclusive_group()
    target.add_argument("--kafka", action="store_true", help="run Kafka, to validate the test")
    target.add_argument("--binary", help="this ringlog instead of building one")
    parser.add_argument(
        "-o", dest="overrides", action="append", default=[], metavar="KEY=VALUE",
        help="a setting for every node",
    )
    parser.add_argument("--keep", action="store_true", help="keep logs and data after a pass")


@dataclass(frozen=True)
class PartitionState:
    leader: int
    replicas: list[int]
    isr: set[int]


class Node(NodeProcess):
    """A node with two log directories, and with addresses in `network`."""

    def __init__(
        self, node_id: int, root: Path, network: Loopback, program: Command = ("ringlog",)
    ) -> None:
        self.id = node_id
        self.address, self.controller = network.attach(node_id)
        self.log_dirs = [root / f"node-{node_id}" / name for name in ("a", "b")]
        super().__init__(
            program, root / f"node-{node_id}.properties", root / f"node-{node_id}.log",
            network.prefix(node_id), probe=lambda: wire.answers(self.address),
            timeout_s=START_TIMEOUT_S,
        )

    def partition_directory(self, partition: Partition) -> Path:
        name = "{}-{}".format(*partition)
        found = [each / name for each in self.log_dirs if (each / name).is_dir()]
        check_equal(len(found), 1, f"directories of {name} on node {self.id}")
        return found[0]


class Nodes:
    """Starts and stops the nodes, and reads the cluster's state from those that are reachable."""

    def __init__(self, arguments: argparse.Namespace, network: Loopback) -> None:
        self.is_kafka = arguments.kafka
        self.overrides = arguments.overrides
        self.binary = None if self.is_kafka else arguments.binary or broker.build()
        # The nodes that still run an earlier release, with its program.
        earlier = getattr(arguments, "upgrade_from", None)
        self.earlier: dict[int, str] = dict.fromkeys(NODE_IDS, earlier) if earlier else {}
        self.directory = Path(tempfile.mkdtemp(prefix="ringlog-cluster-"))
        self.network = network
        self.all = {each: Node(each, self.directory, network) for each in NODE_IDS}
        self.bootstrap = ",".join(node.address for node in self.all.values())
        # Nodes that are paused or cut off.
        self.silent: set[int] = set()
        self.format_options: list[str] = []
        self.java_options = ["-Dlog4j2.level=INFO"]

    def __getitem__(self, node_id: int) -> Node:
        return self.all[node_id]

    def listeners(self, node: Node) -> dict[str, object]:
        """Returns the settings of a node's listeners."""
        return {"listeners": f"PLAINTEXT://{node.address},CONTROLLER://{node.controller}"}

    def client_properties(self, client: str) -> dict[str, str]:
        """Returns the properties with which `java`, `librdkafka` or `franz-go` connects."""
        return {"bootstrap.servers": self.bootstrap}

    def admit_clients(self, topic: str) -> None:
        """Lets the clients produce to a topic and consume it. An open cluster already does."""

    def configure(self, node: Node, settings: dict[str, object]) -> None:
        own: dict[str, object] = {
            "node.id": node.id,
            "broker.rack": f"rack-{node.id}",
            **self.listeners(node),
            "log.dirs": ",".join(map(str, node.log_dirs)),
        }
        if self.is_kafka:
            # Kafka changes its voters only if they are not listed in controller.quorum.voters.
            servers = [each.controller for each in self.all.values()]
            own["controller.quorum.bootstrap.servers"] = ",".join(servers)
        else:
            voters = [f"{each.id}@{each.controller}" for each in self.all.values()]
            own |= {"controller.quorum.voters": ",".join(voters), "metrics.listener": ""}
        overrides = dict(each.split("=", 1) for each in self.overrides)
        merged = SETTINGS | own | settings | overrides
        # `None` leaves a key unset.
        node.write_properties({key: value for key, value in merged.items() if value is not None})

    def program(self, node_id: int) -> Command:
        if self.is_kafka:
            return kafka.java(*self.java_options)
        return [self.earlier.get(node_id, self.binary)]

    def format(self, settings: dict[str, object]) -> None:
        options = []
        if self.is_kafka:
            voters = ",".join(
                f"{node.id}@{node.controller}:"
                + base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
                for node in self.all.values()
            )
            options = ["--initial-controllers", voters]

        def format_node(node: Node) -> None:
            self.configure(node, settings)
            node.program = self.program(NODE_IDS[0])
            node.format_storage(kafka.CLUSTER_ID, *options, *self.format_options)

        with ThreadPoolExecutor() as pool:
            list(pool.map(format_node, self.all.values()))

    def launch(self, *node_ids: int) -> None:
        """Starts the nodes without waiting."""
        for node_id in node_ids:
            self[node_id].program = self.program(node_id)
            self[node_id].launch()

    def start(self, *node_ids: int) -> None:
        """Starts the nodes together and waits until each one lists itself as a broker."""
        self.launch(*node_ids)
        wait_until_ready(*(self[each] for each in node_ids))

        def are_listed() -> None:
            for node_id in node_ids:
                check(node_id in self.brokers(node_id), f"node {node_id} is fenced")

        eventually(are_listed, START_TIMEOUT_S)

    def stop(self, node_id: int) -> None:
        """Stops a node with SIGTERM and checks its exit code."""
        self[node_id].terminate(STOP_TIMEOUT_S)

    def check_alive(self) -> None:
        for node in self.all.values():
            node.check_alive()

    def reachable(self) -> list[int]:
        self.check_alive()
        return [each for each in self.all if self[each].process and each not in self.silent]

    def call(
        self, api: str, version: int, content: dict[str, Any], node_id: int | None = None
    ) -> dict[str, Any]:
        """Sends a request to the given node, or else to the first reachable one."""
        reachable = self.reachable()
        node_id = reachable[0] if node_id is None else node_id
        check(node_id in reachable, f"{api} is for node {node_id}, which is not reachable")
        return call(self[node_id].address, api, version, content)

    def brokers(self, node_id: int | None = None) -> set[int]:
        response = self.call("Metadata", 8, {"Topics": []}, node_id)
        return {each["NodeId"] for each in response["Brokers"]}

    def partitions(self, node_id: int | None = None) -> dict[Partition, PartitionState]:
        return {
            (topic["Name"], each["PartitionIndex"]):
                PartitionState(each["LeaderId"], each["ReplicaNodes"], set(each["IsrNodes"]))
            for topic in self.call("Metadata", 8, {"Topics": None}, node_id)["Topics"]
            for each in topic["Partitions"]
        }

    def quorum_leader(self) -> int:
        topic = {"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}
        response = self.call("DescribeQuorum", 1, {"Topics": [topic]})
        check_code(response)
        partition = response["Topics"][0]["Partitions"][0]
        check_code(partition)
        check(partition["LeaderId"] in self.reachable(), f"the quorum has no leader: {partition}")
        return partition["LeaderId"]

    def high_watermark(self, partition: Partition) -> int:
        query = {"PartitionIndex": partition[1], "Timestamp": LATEST_OFFSET}
        request = {"ReplicaId": -1, "Topics": [{"Name": partition[0], "Partitions": [query]}]}
        response = self.call("ListOffsets", 5, request, self.partitions()[partition].leader)
        result = response["Topics"][0]["Partitions"][0]
        check_code(result)
        return result["Offset"]

    def create_topic(self, name: str, count: int, configs: dict[str, str]) -> None:
        topic = {
            "Name": name, "NumPartitions": count, "ReplicationFactor": len(self.all),
            "Configs": [{"Name": key, "Value": value} for key, value in configs.items()],
        }

        def create() -> None:
            (result,) = self.call("CreateTopics", 4, {"Topics": [topic]})["Topics"]
            check(result["ErrorCode"] in (0, TOPIC_ALREADY_EXISTS), f"CreateTopics: {result}")
            check((name, count - 1) in self.partitions(), f"{name} is not in the metadata")

        eventually(create)

    def check_in_sync(self) -> None:
        """Checks that every node reports all brokers, and a leader and a full ISR everywhere."""
        for node_id in self.all:
            check_equal(self.brokers(node_id), set(self.all), f"brokers on node {node_id}")
            for partition, state in self.partitions(node_id).items():
                is_in_sync = state.leader in state.isr and state.isr == set(state.replicas)
                check(is_in_sync, f"node {node_id} reports {partition} as {state}")

    def print_logs(self) -> None:
        for node in self.all.values():
            lines = node.tail().splitlines()[-LOG_LINE_COUNT:]
            print(f"--- {node.log}", *(line[:300] for line in lines), sep="\n")


@contextmanager
def started(
    arguments: argparse.Namespace, network: Loopback, settings: dict[str, object],
    kind: Callable[[argparse.Namespace, Loopback], Nodes] = Nodes,
) -> Iterator[Nodes]:
    """Runs a new cluster. Keeps its directory after a failure."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    nodes = kind(arguments, network)
    has_passed = False
    try:
        nodes.format(settings)
        nodes.start(*nodes.all)
        eventually(nodes.check_in_sync)
        yield nodes
        nodes.check_alive()
        has_passed = True
    finally:
        for node in nodes.all.values():
            node.kill()
        network.close()
        if not has_passed:
            nodes.print_logs()
        if has_passed and not arguments.keep:
            shutil.rmtree(nodes.directory)
        else:
            print(f"logs and data are kept in {nodes.directory}")
