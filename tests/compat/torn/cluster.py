"""A single node or a cluster, with a volatile disk for each node."""

import argparse
import re
import shutil

from driver.network import Loopback
from driver.nodes import Nodes
from kill.places import Volatile

SETTINGS = {
    "shard.cpus": "none",
    "memory.total.bytes": 512 << 20,
    # The rings wrap around in most rounds.
    "shard.journal.bytes": 4 << 20,
    "log.retention.check.interval.ms": 100,
    "log.segment.delete.delay.ms": 0,
}


class VolatileNodes(Nodes):
    def __init__(
        self, disks: dict[int, Volatile], arguments: argparse.Namespace, network: Loopback
    ) -> None:
        super().__init__(arguments, network)
        self.disks = disks
        self.all = {node_id: self[node_id] for node_id in disks}
        for node_id, disk in disks.items():
            self[node_id].log_dirs = [disk.directory / "data"]

    def format(self, settings: dict[str, object]) -> None:
        if len(self.all) > 1:
            super().format(settings)
            return
        # A single node has no quorum, and formats its own directory.
        (node,) = self.all.values()
        merged = settings | {
            "node.id": node.id, "listeners": f"PLAINTEXT://{node.address}",
            "log.dirs": node.log_dirs[0], "metrics.listener": "",
        } | dict(each.split("=", 1) for each in self.overrides)
        node.properties.write_text("".join(f"{key}={value}\n" for key, value in merged.items()))

    def logged(self, pattern: str) -> list[str]:
        """Returns the matching lines of all nodes' output."""
        return [
            f"node {node.id}: {line}"
            for node in self.all.values()
            for line in node.log.read_text(errors="replace").splitlines()
            if re.search(pattern, line)
        ]

    def save_log_directories(self) -> None:
        """Kills the nodes, and copies their files from the disks to the cluster's directory."""
        for node in self.all.values():
            node.kill()
        for node in self.all.values():
            try:
                shutil.copytree(node.log_dirs[0], self.directory / f"node-{node.id}")
            except OSError as error:
                print(f"cannot save the log directory of node {node.id}: {error}")
