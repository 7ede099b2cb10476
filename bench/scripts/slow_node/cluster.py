"""The three nodes of bench/slow-node, on emulated disks and in network namespaces, and faults."""

import argparse
import shutil
import subprocess
import threading
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from driver import kafka, network, process  # type: ignore[import-not-found]
from driver.cluster import eventually  # type: ignore[import-not-found]
from driver.groups import check_code  # type: ignore[import-not-found]
from driver.nodes import NODE_IDS, Nodes  # type: ignore[import-not-found]
from scripts.disks.processes import RunError
from scripts.emulated.disk import GP3, Disk, Limits

DISK_SIZE = 8 << 30
RESIDENT_SIZE = 256 << 20
MTU = 9000
# A packet of 1,500 bytes with its Ethernet header.
SMALL_FRAME_SIZE_MAX = 1514
STALL_S, STALL_PERIOD_S, STALL_STEP_S = 3, 10, 0.02
GROUP_KEY, TRANSACTION_KEY = 0, 1
KEY_COUNT_MAX = 100


def keep_logs(root: Path, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for file in root.iterdir():
        if file.suffix in (".log", ".out", ".err"):
            shutil.copy(file, directory)


class Cluster(Nodes):  # type: ignore[misc]
    """Everything ends when `stack` closes. Without a `binary`, the nodes run Kafka."""

    def __init__(
        self, root: Path, binary: Path | None, overrides: list[str], has_journal_disks: bool,
        stack: ExitStack,
    ) -> None:
        def new_disks(name: str) -> dict[int, Disk]:
            return {
                it: Disk(root / f"{name}-{it}", "xfs", DISK_SIZE, RESIDENT_SIZE, stack)
                for it in NODE_IDS
            }

        self.disks = new_disks("data")
        self.journal_disks = new_disks("journal") if has_journal_disks else {}
        self.limit_all(GP3)
        arguments = argparse.Namespace(kafka=not binary, binary=binary, overrides=overrides)
        super().__init__(arguments, network.Namespaces())
        stack.callback(self.close)
        # Undoes the faults.
        self.faults = stack.enter_context(ExitStack())
        for node in self.all.values():
            node.log_dirs = [self.disks[node.id].directory / "data"]
            node.log = root / node.log.name
            self.network.ip(node.id, f"link set eth0 mtu {MTU}")
            self.network.ip(network.CLIENTS, f"link set node{node.id} mtu {MTU}")

    def configure(self, node: Any, settings: dict[str, object]) -> None:
        if self.journal_disks:
            journals = self.journal_disks[node.id].directory / "journals"
            journals.mkdir()
            settings = settings | {"shard.journal.dir": journals}
        super().configure(node, settings)

    def close(self) -> None:
        for node in self.all.values():
            node.kill()
            self.network.ip(network.CLIENTS, f"link delete node{node.id}")
        self.network.ip(network.CLIENTS, "link delete eth0")
        self.network.close()
        shutil.rmtree(self.directory)

    def run(self, settings: dict[str, object]) -> None:
        self.format(settings)
        self.start(*NODE_IDS)

    def await_in_sync(self) -> None:
        eventually(self.check_in_sync)

    def active_controller(self) -> int:
        return int(eventually(self.quorum_leader))

    def key_coordinated_by(self, node_id: int, key_type: int) -> str:
        """Returns a group ID or a transactional ID."""

        def coordinator() -> Any:
            response = self.call("FindCoordinator", 2, {"Key": key, "KeyType": key_type})
            check_code(response)
            return response["NodeId"]

        for number in range(KEY_COUNT_MAX):
            key = f"slow-node-{number}"
            if eventually(coordinator) == node_id:
                return key
        raise RunError(f"node {node_id} coordinates none of {KEY_COUNT_MAX} keys")

    def limit_all(self, limits: Limits) -> None:
        for disk in (*self.disks.values(), *self.journal_disks.values()):
            disk.limit(limits)

    def slow_down(self, disk: Disk, limits: Limits) -> None:
        disk.limit(limits)
        self.faults.callback(disk.limit, GP3)

    def stall_periodically(self, disk: Disk) -> None:
        began, has_ended = time.monotonic(), threading.Event()

        def stall() -> None:
            while not has_ended.wait(STALL_STEP_S):
                left_s = STALL_S - (time.monotonic() - began) % STALL_PERIOD_S
                disk.limit(replace(GP3, latency_s=max(left_s, GP3.latency_s)))
            disk.limit(GP3)

        thread = threading.Thread(target=stall)
        thread.start()
        self.faults.callback(thread.join)
        self.faults.callback(has_ended.set)

    def shape(self, namespace: int, device: str, qdisc: str, *commands: str) -> None:
        """Gives a device a queueing discipline, and runs further commands of `tc`."""

        def tc(command: str) -> None:
            subprocess.check_call([*self.network.prefix(namespace), "tc", *command.split()])

        tc(f"qdisc add dev {device} root handle 1: {qdisc}")
        self.faults.callback(tc, f"qdisc delete dev {device} root")
        for command in commands:
            tc(command)

    def limit_link(self, node_id: int, bits_per_second: int) -> None:
        """Limits both directions, also for the clients."""
        qdisc = f"tbf rate {bits_per_second}bit burst {2 * MTU} latency 100ms"
        self.shape(node_id, "eth0", qdisc)
        self.shape(network.CLIENTS, f"node{node_id}", qdisc)

    def drop_large_packets(self, node_id: int) -> None:
        """Drops them on the bridge, between this node and the others. Clients are not affected."""
        for target in NODE_IDS:
            port = f"node{target}"
            sources = {*NODE_IDS} - {node_id} if target == node_id else {node_id}
            self.shape(
                network.CLIENTS, port, "htb",
                f"class add dev {port} parent 1: classid 1:1 htb rate 10gbit quantum {MTU}",
                f"qdisc add dev {port} parent 1:1 bfifo limit {SMALL_FRAME_SIZE_MAX}",
                *(
                    f"filter add dev {port} parent 1: protocol ip u32 "
                    f"match ip src {network.host(it)} flowid 1:1"
                    for it in sources
                ),
            )

    def empty_disk(self, node_id: int) -> None:
        """Kills a Ringlog node, and formats its log directory again."""
        node = self[node_id]
        node.kill()
        shutil.rmtree(node.log_dirs[0])
        options = ["--cluster-id", kafka.CLUSTER_ID, "-c", node.properties]
        process.run([*node.prefix, self.binary, "format", *options])
