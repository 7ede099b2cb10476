"""The cluster that a crowd runs against, and the description of a crowd."""

import argparse
import http.client
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

import formula
import frames
import measure
from driver.cluster import eventually
from driver.groups import check_code
from driver.network import Loopback
from driver.nodes import Node, Nodes
from driver.records import check, check_equal
from measure import MIB

# The key types of FindCoordinator.
GROUP, TRANSACTION = 0, 1
BROKER_RESOURCE = 4
TOPICS_PER_REQUEST = 50
GROUP_LIMIT = "group.coordinator.memory.bytes"
TRANSACTION_LIMIT = "transaction.coordinator.memory.bytes"
PRODUCER_LIMIT = "producer.state.max.bytes"
KEY_MAP_SIZE = 16 * MIB
# Each adds to the memory formula. A crowd can change them.
LIMITS = {GROUP_LIMIT: 64 * MIB, TRANSACTION_LIMIT: MIB, PRODUCER_LIMIT: MIB}
# With one shard and one coordinator of each kind, the crowd and the bystanders share them.
SETTINGS: dict[str, object] = formula.SETTINGS | LIMITS | {
    "shards": 1,
    "shard.cpus": "none",
    # Polling would count as CPU time.
    "shard.spin.before.park.us": 0,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "log.cleaner.dedupe.buffer.size": KEY_MAP_SIZE,
}


class CrowdedNodes(Nodes):
    """Nodes with metrics, each in its cgroup of `arguments.cgroups` if it has one."""

    def __init__(self, arguments: argparse.Namespace, network: Loopback) -> None:
        super().__init__(arguments, network)
        self.metrics = {each: network.third_address(each) for each in self.all}
        for node_id, cgroup in arguments.cgroups.items():
            self[node_id].prefix = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', cgroup]

    def configure(self, node: Node, settings: dict[str, object]) -> None:
        super().configure(node, settings | {"metrics.listener": self.metrics[node.id]})


class Bed:
    """One run of a crowd of `count`. Its target `node` also leads the bystander's partition."""

    def __init__(self, nodes: CrowdedNodes, key_type: int, count: int, is_long: bool) -> None:
        self.nodes, self.count, self.is_long = nodes, count, is_long
        self.node = eventually(lambda: self.coordinator(key_type))
        self.address = self.node.address
        self.notes: dict[str, Any] = {}
        self.limits = dict(LIMITS)
        self.create_topics([measure.PROBE_TOPIC], 1)

    def coordinator(self, key_type: int) -> Node:
        response = self.nodes.call("FindCoordinator", 2, {"Key": "any", "KeyType": key_type})
        check_code(response)
        return self.nodes[response["NodeId"]]

    def note(self, name: str, value: object) -> None:
        self.notes[name] = value

    def call(self, api: str, version: int, content: dict[str, Any]) -> dict[str, Any]:
        return self.nodes.call(api, version, content, self.node.id)

    def replicas(self, leader: Node) -> list[int]:
        return sorted(self.nodes.all, key=lambda each: each != leader.id)

    def create_topics(self, names: list[str], partition_count: int) -> None:
        """Creates topics that the target leads, and waits until they accept records."""
        assignments = [
            {"PartitionIndex": index, "BrokerIds": self.replicas(self.node)}
            for index in range(partition_count)
        ]
        shape = {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
        for first in range(0, len(names), TOPICS_PER_REQUEST):
            topics = [shape | {"Name": name} for name in names[first:first + TOPICS_PER_REQUEST]]
            for result in self.call("CreateTopics", 4, {"Topics": topics})["Topics"]:
                check_code(result)
        self.note("partitions", self.notes.get("partitions", 0) + len(names) * partition_count)
        batches = dict.fromkeys(range(partition_count), frames.batch([b"first"]))

        def write() -> None:
            with closing(frames.Connection(self.address)) as connection:
                errors = frames.produce_errors(connection.ask(frames.produce(names[-1], batches)))
            check_equal(set(errors.values()), {0}, "errors of a new topic")

        eventually(write)

    def configure(self, key: str, value: int) -> None:
        """Changes a setting of all brokers without a restart."""
        configs = [{"Name": key, "Value": str(value)}]
        resource = {"ResourceType": BROKER_RESOURCE, "ResourceName": "", "Configs": configs}
        (result,) = self.call("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"]
        check_code(result)
        if key in self.limits:
            self.limits[key] = max(self.limits[key], value)

    def metric(self, name: str) -> float:
        """Returns the sum of a metric's samples on the target."""
        address = self.nodes.metrics[self.node.id]
        with closing(http.client.HTTPConnection(address, timeout=frames.TIMEOUT_S)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        samples = [line for line in lines if line.startswith((name + "{", name + " "))]
        check(samples, f"there is no metric {name}")
        return sum(float(line.rpartition(" ")[2]) for line in samples)

    def budget(self, idle_size: int) -> int:
        return formula.budget(idle_size, 1, self.notes) + sum(self.limits.values())


@dataclass(frozen=True)
class Crowd:
    """`act` is measured and `prepare` is not. Both raise an exception at a fault."""

    act: Callable[[Bed], None]
    # The larger of the two sizes.
    size: int
    prepare: Callable[[Bed], None] | None = None
    settings: dict[str, object] = field(default_factory=dict)
    nodes: type[CrowdedNodes] = CrowdedNodes
    # The kind of coordinator whose node is the target.
    key_type: int = GROUP
    # Settings that apply in proportion to the size of a run, with their values at the full size.
    scaled_settings: dict[str, int] = field(default_factory=dict)

    def settings_at(self, size: int) -> dict[str, object]:
        scaled = {key: value * size // self.size for key, value in self.scaled_settings.items()}
        return SETTINGS | self.settings | scaled
