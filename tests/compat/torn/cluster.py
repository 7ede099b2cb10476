"""A single node or a cluster, whose nodes have their logs and journals on volatile disks."""

import argparse
import re
import shutil

from driver.network import Loopback
from driver.nodes import Node, Nodes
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
    """A node's first disk has its logs. A second one has its journals."""

    def __init__(
        self, disks: dict[int, list[Volatile]], arguments: argparse.Namespace, network: Loopback
    ) -> None:
        super().__init__(arguments, network)
        self.disks = disks
        self.all = {node_id: self[node_id] for node_id in disks}
        for node_id, own in disks.items():
            self[node_id].log_dirs = [own[0].directory / "data"]

    def journal_settings(self, node: Node) -> dict[str, object]:
        disks = self.disks[node.id]
        return {"shard.journal.dir": disks[1].directory} if len(disks) > 1 else {}

    def configure(self, node: Node, settings: dict[str, object]) -> None:
        super().configure(node, settings | self.journal_settings(node))

    def format(self, settings: dict[str, object]) -> None:
        if len(self.all) > 1:
            super().format(settings)
            return
        # A single node has no quorum, and formats its own directory.
        (node,) = self.all.values()
        merged = settings | self.journal_settings(node) | {
            "node.id": node.id, "listeners": f"PLAINTEXT://{node.address}",
            "log.dirs": node.log_dirs[0], "metrics.listener": "",
        } | dict(each.split("=", 1) for each in self.overrides)
        node.write_properties(merged)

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
                for disk in self.disks[node.id][1:]:
                    shutil.copytree(disk.directory, self.directory / f"journals-{node.id}")
            except OSError as error:
                print(f"cannot save the log directory of node {node.id}: {error}")
