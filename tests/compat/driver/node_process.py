"""Configures, formats, starts and stops one node, Ringlog or Kafka, for all suites and benchmarks.

Needs only the standard library.
"""

import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

Command = Sequence[str | Path]
# A mapping, or lines of the form KEY=VALUE.
Settings = Mapping[str, object] | Sequence[str]

TIMEOUT_S = 120
POLL_INTERVAL_S = 0.01
TAIL_SIZE = 5000
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class NodeError(RuntimeError):
    """A node has failed, or has missed a time limit."""


def lines(*groups: Settings) -> Iterator[str]:
    for group in groups:
        yield from (f"{it}={group[it]}" for it in group) if isinstance(group, Mapping) else group


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in bound]


def is_ready_at(metrics_address: str) -> bool:
    """Probes /readyz."""
    try:
        HTTP.open(f"http://{metrics_address}/readyz", timeout=5).close()
    except OSError:
        return False
    return True


@dataclass(eq=False)
class NodeProcess:
    """A node's files and its current process. The caller must terminate or kill the node."""

    # The ringlog program, or `java` with its options and Kafka's class path.
    program: Command
    properties: Path
    # The output of every launch is appended.
    log: Path
    # The words that run the program in a namespace or a cgroup, for example.
    prefix: Command = ()
    environment: Mapping[str, str] | None = None
    # Returns whether the node is ready. By default, a node is ready once it has logged so.
    probe: Callable[[], object] | None = None
    # The limit of formatting and of each wait.
    timeout_s: float = TIMEOUT_S
    pause: Callable[[], None] = lambda: time.sleep(POLL_INTERVAL_S)
    # None before a launch, and after `terminate` or `kill`.
    process: subprocess.Popen[bytes] | None = field(default=None, init=False)
    launch_position: int = field(default=0, init=False)

    @property
    def is_kafka(self) -> bool:
        return self.program[0] == "java"

    @property
    def child(self) -> subprocess.Popen[bytes]:
        if not self.process:
            raise self.error("is not running")
        return self.process

    def write_properties(self, *groups: Settings) -> None:
        """Replaces the properties file. The last value of a key applies."""
        self.properties.write_text("".join(f"{line}\n" for line in lines(*groups)))

    def format_storage(self, cluster_id: str, *options: str) -> None:
        tool = [*self.program, "kafka.tools.StorageTool"] if self.is_kafka else self.program
        done = subprocess.run(
            [*self.prefix, *tool, "format", f"--cluster-id={cluster_id}", *options]
            + ["-c", self.properties],
            env=self.environment, timeout=self.timeout_s, text=True, errors="replace",
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )
        if done.returncode:
            problem = f"formatting with {self.properties} ended with status {done.returncode}"
            raise NodeError(f"{problem}\n{done.stdout[-TAIL_SIZE:]}".strip())

    def launch(self, command: Command = ()) -> None:
        """Starts the program, or else `command`, on the properties file. Does not wait."""
        words = ["kafka.Kafka"] if self.is_kafka else ["start", "-c"]
        self.spawn([*(command or [*self.program, *words]), self.properties])

    def launch_with(self, *groups: Settings) -> None:
        """Starts Ringlog with -o instead of a file, which a full disk would reject."""
        self.spawn([*self.program, "start", *(f"-o{line}" for line in lines(*groups))])

    def deploy(self, stack: ExitStack, settings: Settings, cluster_id: str | None = None) -> None:
        """Launches a new node, which `stack` kills. Formats it first if it has a cluster ID."""
        self.write_properties(settings)
        if cluster_id:
            self.format_storage(cluster_id)
        self.launch()
        stack.callback(self.kill)

    def spawn(self, command: Command) -> None:
        with self.log.open("ab") as log:
            self.launch_position = log.tell()
            self.process = subprocess.Popen(
                [*self.prefix, *command],
                env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )

    def is_ready(self) -> object:
        if self.probe:
            return self.probe()
        return ("Kafka Server started" if self.is_kafka else " listens on ") in self.output()

    def wait_until(
        self, goal: str, holds: Callable[[], object], peers: Sequence[NodeProcess] = ()
    ) -> None:
        """Polls `holds`. Fails at the time limit, or if this node or a peer exits."""
        deadline = time.monotonic() + self.timeout_s
        while True:
            for node in (self, *peers):
                node.check_alive()
            if holds():
                return
            if time.monotonic() > deadline:
                raise self.error(f"did not {goal} within {self.timeout_s} s")
            self.pause()

    def is_alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def check_alive(self) -> None:
        """Fails if the process has exited without `terminate` or `kill`."""
        if self.process and not self.is_alive():
            raise self.error(f"ended with status {self.process.returncode}")

    def terminate(self, timeout_s: float | None = None) -> None:
        """Stops the node with SIGTERM, and requires the status of a clean shutdown."""
        child, timeout_s = self.child, timeout_s or self.timeout_s
        child.terminate()
        try:
            status = child.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise self.error(f"did not stop within {timeout_s} s") from None
        finally:
            self.kill()
        if status != (128 + signal.SIGTERM if self.is_kafka else 0):
            raise self.error(f"stopped with status {status}")

    def signal(self, number: int) -> None:
        self.child.send_signal(number)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def output(self) -> str:
        """Returns the log since the last launch."""
        with self.log.open("rb") as log:
            log.seek(self.launch_position)
            return log.read().decode(errors="replace")

    def tail(self) -> str:
        return self.log.read_text(errors="replace")[-TAIL_SIZE:] if self.log.exists() else ""

    def error(self, problem: str) -> NodeError:
        return NodeError(f"the node {problem}; {self.log} ends with:\n{self.tail()}".strip())


def wait_until_ready(*nodes: NodeProcess) -> None:
    """Waits for nodes that were launched together. Kills the node that it gives up on."""
    for node in nodes:
        try:
            node.wait_until("become ready", node.is_ready, nodes)
        except NodeError:
            node.kill()
            raise
