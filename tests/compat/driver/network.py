"""Where the nodes of a test cluster listen: on loopback, or each in its own network namespace.

The namespaces have no names and no link to the host's network. They disappear with the processes
in them, also if the test is killed.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable

from driver.broker import free_port

# The test's own address is that of a node with this ID.
CLIENTS = 254
MARKER = "RINGLOG_COMPAT_OUTER_NETWORK"
# No interface has this address, so frames sent to it are dropped without an error.
UNUSED_MAC = "02:00:00:00:00:ff"


def enter_namespace() -> str | None:
    """Executes this script again in a new network namespace. Returns the reason if it cannot."""
    current = os.readlink("/proc/self/ns/net")
    if os.environ.get(MARKER, current) != current:
        return None
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    for program in ("ip", "unshare", "nsenter"):
        if not shutil.which(program):
            return f"{program} is not installed"
    unshare = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]
    trial = "ip link add name hub type bridge && ip link add name one type veth peer name two"
    done = subprocess.run([*unshare, "sh", "-c", trial], capture_output=True, text=True)
    if done.returncode != 0:
        return done.stderr.strip()
    os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], os.environ | {MARKER: current})


def enter_loopback_namespace() -> None:
    """Executes this script again where it can reach only its own loopback, or exits."""
    if reason := enter_namespace():
        sys.exit(f"cannot create a network namespace: {reason}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


class Loopback:
    """Free loopback ports. This network cannot be partitioned."""

    # Where the nodes reach a server of the test.
    own_host = "127.0.0.1"

    def attach(self, node_id: int) -> tuple[str, str]:
        """Returns the node's broker address and controller address."""
        return f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"

    def third_address(self, node_id: int) -> str:
        return f"127.0.0.1:{free_port()}"

    def prefix(self, node_id: int) -> list[str]:
        """Returns the words that run a command in the node's network."""
        return []

    def close(self) -> None:
        pass


def host(node_id: int) -> str:
    return f"10.77.0.{node_id}"


class Namespaces(Loopback):
    """A namespace for each node, and a bridge in the namespace that `enter_namespace` created."""

    own_host = host(CLIENTS)

    def __init__(self) -> None:
        self.holders: dict[int, subprocess.Popen[bytes]] = {}
        self.cuts: list[tuple[int, int]] = []
        self.ip(CLIENTS, "link add name eth0 type bridge")
        self.configure(CLIENTS)

    def ip(self, node_id: int, command: str) -> None:
        subprocess.run([*self.prefix(node_id), "ip", *command.split()], check=True)

    def configure(self, node_id: int) -> None:
        self.ip(node_id, "link set lo up")
        self.ip(node_id, f"address add {host(node_id)}/24 dev eth0")
        self.ip(node_id, f"link set eth0 address 02:00:00:00:00:{node_id:02x} up")

    def attach(self, node_id: int) -> tuple[str, str]:
        # This process keeps the namespace while the node is down, and exits with the test.
        holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec cat"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )
        holder.stdout.readline()
        self.holders[node_id] = holder
        port = f"node{node_id}"
        self.ip(CLIENTS, f"link add name {port} type veth peer name eth0 netns {holder.pid}")
        self.ip(CLIENTS, f"link set {port} master eth0 up")
        self.configure(node_id)
        return f"{host(node_id)}:9092", f"{host(node_id)}:9093"

    def third_address(self, node_id: int) -> str:
        return f"{host(node_id)}:9094"

    def prefix(self, node_id: int) -> list[str]:
        if node_id == CLIENTS:
            return []
        return ["nsenter", "--net", "--target", str(self.holders[node_id].pid)]

    def cut(self, node_id: int, others: Iterable[int]) -> None:
        """Silently drops all packets between the node and the others, in both directions."""
        for other in others:
            for source, target in ((node_id, other), (other, node_id)):
                entry = f"{host(target)} lladdr {UNUSED_MAC} nud permanent dev eth0"
                self.ip(source, f"neighbour replace {entry}")
                self.cuts.append((source, target))

    def heal(self) -> None:
        while self.cuts:
            source, target = self.cuts.pop()
            self.ip(source, f"neighbour delete {host(target)} dev eth0")

    def close(self) -> None:
        for holder in self.holders.values():
            holder.communicate()
