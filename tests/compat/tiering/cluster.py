"""Three nodes with tiered storage: Ringlog on an S3 server, or Kafka on a directory."""

import argparse
import shutil
import subprocess
import urllib.request
from collections import Counter
from typing import Any

from driver import kafka
from driver.broker import free_port
from driver.clients import HERE, TOOLS
from driver.cluster import eventually
from driver.groups import Partition, check_code
from driver.network import Loopback
from driver.nodes import NODE_IDS, Node, Nodes
from driver.records import check
from tiering.s3_server import S3Server

# The special timestamps of ListOffsets.
LATEST, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = -1, -2, -4, -5, -6
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
PREFIX = "cluster/one"
TIMEOUT_MS = 4000
SETTINGS: dict[str, object] = {
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": TIMEOUT_MS,
    "broker.heartbeat.interval.ms": TIMEOUT_MS // 8,
    "replica.lag.time.max.ms": TIMEOUT_MS,
    "replica.socket.timeout.ms": TIMEOUT_MS,
    "group.consumer.min.heartbeat.interval.ms": 1000,
    "group.consumer.heartbeat.interval.ms": 1000,
    "share.coordinator.state.topic.num.partitions": 3,
    "log.retention.check.interval.ms": 500,
    "log.segment.delete.delay.ms": 500,
    "remote.log.manager.task.interval.ms": 500,
    "remote.log.manager.task.retry.backoff.max.ms": 2000,
}
KAFKA_SETTINGS = {
    "log.initial.task.delay.ms": 0,
    "remote.log.storage.system.enable": "true",
    "remote.log.storage.manager.class.name":
        "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "remote.log.storage.manager.class.path": f"{TOOLS}/kafka-store/*",
    "remote.log.metadata.manager.listener.name": "PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
}
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class TieredNodes(Nodes):
    """`store` is `None` for Kafka, which has no plugin for S3."""

    def __init__(
        self, store: S3Server | None, arguments: argparse.Namespace, network: Loopback
    ) -> None:
        super().__init__(arguments, network)
        self.store = store
        self.metrics_addresses = {each: f"127.0.0.1:{free_port()}" for each in NODE_IDS}
        if self.is_kafka:
            subprocess.run([HERE / "install", "kafka_store"], check=True)
            (self.directory / "store").mkdir()

    def configure(self, node: Node, settings: dict[str, object]) -> None:
        own = KAFKA_SETTINGS | {"rsm.config.dir": self.directory / "store"}
        if self.store:
            own = self.store.broker_settings(PREFIX) | {
                "metrics.listener": self.metrics_addresses[node.id],
                "remote.log.storage.request.timeout.ms": TIMEOUT_MS,
            }
        super().configure(node, SETTINGS | own | settings)

    def restart_with(self, settings: dict[str, object]) -> None:
        """Restarts the nodes in turn. `settings` replace those of an earlier call."""
        for node_id in NODE_IDS:
            self.stop(node_id)
            self.configure(self[node_id], settings)
            self.start(node_id)
            eventually(self.check_in_sync)

    def replace_disks(self, *node_ids: int, cluster_id: str = kafka.CLUSTER_ID) -> None:
        """Kills the nodes, and starts them again on empty log directories."""
        for node_id in node_ids:
            self[node_id].kill()
        for node in map(self.all.get, node_ids):
            for directory in node.log_dirs:
                shutil.rmtree(directory)
            node.format_storage(cluster_id)
        self.start(*node_ids)

    def leader(self, partition: Partition) -> int:
        def find() -> int:
            leader = self.partitions()[partition].leader
            check(leader in self.reachable(), f"{partition} has no reachable leader")
            return leader

        return eventually(find)

    def change_leader(self, partition: Partition) -> None:
        """Kills a partition's leader, and starts it again after the failover."""
        victim = self.leader(partition)
        self[victim].kill()
        self.leader(partition)
        self.start(victim)
        eventually(self.check_in_sync)

    def list_offset(self, partition: Partition, timestamp: int) -> dict[str, Any]:
        query = {"PartitionIndex": partition[1], "CurrentLeaderEpoch": -1, "Timestamp": timestamp}
        topics = [{"Name": partition[0], "Partitions": [query]}]
        request = {"ReplicaId": -1, "TimeoutMs": TIMEOUT_MS, "Topics": topics}

        def ask() -> dict[str, Any]:
            response = self.call("ListOffsets", 11, request, self.leader(partition))
            (result,) = response["Topics"][0]["Partitions"]
            check_code(result)
            return result

        return eventually(ask)

    def offset(self, partition: Partition, timestamp: int) -> int:
        return self.list_offset(partition, timestamp)["Offset"]

    def wait_for_local_start(self, partition: Partition, offset: int) -> None:
        def is_reached() -> None:
            start = self.offset(partition, EARLIEST_LOCAL)
            check(start >= offset, f"the local log of {partition} starts at {start}, not {offset}")

        eventually(is_reached)

    def alter_topic(self, topic: str, configs: dict[str, str]) -> None:
        entries = [{"Name": key, "Value": value} for key, value in configs.items()]
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": entries}
        request = {"Resources": [resource]}
        eventually(
            lambda: check_code(self.call("IncrementalAlterConfigs", 0, request)["Responses"][0])
        )

    def metrics(self, *node_ids: int) -> Counter[str]:
        """Returns each metric's sum over its labels and these nodes, by default all reachable."""
        totals: Counter[str] = Counter()
        for node_id in node_ids or self.reachable():
            with DIRECT.open(f"http://{self.metrics_addresses[node_id]}/metrics", None, 30) as page:
                for line in page.read().decode().splitlines():
                    if not line.startswith("#"):
                        name = line.split("{")[0].split()[0].removeprefix("ringlog_")
                        totals[name] += float(line.split()[-1])
        return totals

    def objects(self, topic: str) -> dict[str, int]:
        """Returns the size of each of a topic's objects."""
        return self.store.objects(f"{PREFIX}/{topic}.")

    def check_no_secret(self, secret: str) -> None:
        """Checks the nodes' logs, their status pages and DescribeConfigs."""
        for node_id in NODE_IDS:
            resource = {
                "ResourceType": BROKER_RESOURCE, "ResourceName": str(node_id),
                "ConfigurationKeys": None,
            }
            request = {"Resources": [resource], "IncludeSynonyms": True}
            (described,) = self.call("DescribeConfigs", 4, request, node_id)["Results"]
            check_code(described)
            (entry,) = (each for each in described["Configs"] if "secret.access" in each["Name"])
            check(entry["IsSensitive"] and entry["Value"] is None, f"described {entry['Name']}")
            with DIRECT.open(f"http://{self.metrics_addresses[node_id]}/status", None, 30) as page:
                status = page.read().decode()
            texts = {
                "log": self[node_id].log.read_text(errors="replace"),
                "status page": status, "DescribeConfigs response": str(described),
            }
            for name, text in texts.items():
                check(secret not in text, f"the {name} of node {node_id} contains the secret key")
