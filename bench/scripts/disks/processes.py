"""The namespaces, brokers and producers of bench/disks and bench/backlogs."""

import ctypes
import json
import os
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from scripts.disks.clock import Clock
from scripts.emulated.disk import Disk, Limits

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))
from tests.compat.driver.node_process import NodeError, NodeProcess, wait_until_ready  # noqa: E402

TIMEOUT_S = 120
POLL_INTERVAL_S = 0.05
RAISED_NICE = -15
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
# From linux/sched.h and linux/prctl.h.
CLONE_NEWNS, CLONE_NEWNET, PR_SET_PDEATHSIG = 0x20000, 0x40000000, 1
ENDS_WITH_PARENT = ("setpriv", "--pdeathsig=KILL")

CLUSTER_ID = "ZW11bGF0ZWQtZGlza3MtMQ"
RINGLOG_PORT, KAFKA_PORT = 19500, 19600
KAFKA_DIRTY_SIZE_MAX = 256 << 20
# The defaults of Kafka's scripts. A killed JVM would leave its performance counters in /tmp.
JAVA = [
    "java", "-server", "-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15", "-XX:+PerfDisableSharedMem", "-Dlog4j2.level=INFO",
    # The CPU time of a compiler thread that ends could not be attributed.
    "-XX:-UseDynamicNumberOfCompilerThreads",
]
# COMPARE.md gives the reason for each.
KAFKA_SETTINGS = [
    "log.index.size.max.bytes=131072", "log.segment.delete.delay.ms=250",
    "log.initial.task.delay.ms=1000", "offsets.topic.replication.factor=1",
]
# The default intervals of Kafka's periodic flushes.
KAFKA_INTERVALS_MS = {
    "metadata.max.idle.interval.ms": 500,
    "replica.high.watermark.checkpoint.interval.ms": 5000,
    "log.flush.offset.checkpoint.interval.ms": 60_000,
    "log.flush.start.offset.checkpoint.interval.ms": 60_000,
    # A slow flush of the metadata log must not fence the broker.
    "broker.session.timeout.ms": 9000,
}

stop_signals: list[int] = []
# A run has no result.
RunError = NodeError


def isolate(scratch: Path) -> None:
    """Continues in a child with its own mounts and network, and a tmpfs at `scratch`.

    The parent forwards signals and exits with the child's status. The child also cleans up if the
    parent is killed. Signals take effect only in `pause`, so they never interrupt a clean-up.
    """
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _: stop_signals.append(received))
    child = os.fork()
    if child:
        for number in STOP_SIGNALS:
            signal.signal(number, lambda received, _: os.kill(child, received))
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        sys.exit(status if status >= 0 else 128 - status)
    os.setsid()
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_PDEATHSIG, int(signal.SIGTERM))
    if libc.unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise OSError(f"cannot create namespaces: {os.strerror(ctypes.get_errno())}")
    subprocess.check_call(["mount", "--make-rprivate", "/"])
    subprocess.check_call(["ip", "link", "set", "lo", "up"])
    scratch.mkdir(parents=True, exist_ok=True)
    subprocess.check_call(["mount", "-t", "tmpfs", "scratch", scratch])
    file_count_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (file_count_max, file_count_max))


def prefer_to_other_programs() -> None:
    """Raises the priority of this process and its later children. Call it after `isolate`."""
    os.nice(RAISED_NICE)
    # The scheduler may divide the CPUs among sessions first.
    with suppress(FileNotFoundError):
        Path("/proc/self/autogroup").write_text(str(RAISED_NICE))


def pause() -> None:
    time.sleep(POLL_INTERVAL_S)
    if stop_signals:
        sys.exit(128 + stop_signals[0])


class Process:
    """A program that is killed when `stack` closes. Its output goes to files named after `stem`."""

    def __init__(self, stem: Path, command: Sequence[str | Path], stack: ExitStack) -> None:
        self.name = stem.name
        self.stdout, self.stderr = stem.with_suffix(".out"), stem.with_suffix(".err")
        with self.stdout.open("w") as stdout, self.stderr.open("w") as stderr:
            self.child = subprocess.Popen(
                [*ENDS_WITH_PARENT, *command],
                stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr,
            )
        stack.enter_context(self.child)
        stack.callback(self.child.kill)

    def has_ended(self) -> bool:
        return self.child.poll() is not None

    def log(self) -> str:
        return self.stdout.read_text() + self.stderr.read_text()

    def error(self, problem: str) -> RunError:
        return RunError(f"{self.name} {problem}\n{self.log()[-2000:]}".strip())

    def check_running(self) -> None:
        if self.has_ended():
            raise self.error(f"ended with status {self.child.returncode}")

    def wait_for(self, goal: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not holds():
            self.check_running()
            if time.monotonic() > deadline:
                raise self.error(f"did not {goal} within {TIMEOUT_S} s")
            pause()

    def finish(self) -> str:
        """Waits for a successful exit, and returns the standard output."""
        deadline = time.monotonic() + TIMEOUT_S
        while not self.has_ended():
            if time.monotonic() > deadline:
                raise self.error(f"did not end within {TIMEOUT_S} s")
            pause()
        if self.child.returncode:
            raise self.error(f"ended with status {self.child.returncode}")
        return self.stdout.read_text()


def cpu_s(stat: Path) -> float:
    """Reads the CPU time of a process or a thread from its file in /proc."""
    user_ticks, system_ticks = map(int, stat.read_text().rpartition(")")[2].split()[11:13])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


class Broker(NodeProcess):
    """A node that runs on its site's clock, and ends with this process."""

    def __init__(self, site: Site, name: str, *program: str | Path) -> None:
        super().__init__(
            program, site.root / f"{name}.properties", site.root / f"{name}.log",
            [*ENDS_WITH_PARENT, *site.clock.launcher()], timeout_s=TIMEOUT_S, pause=pause,
        )

    def cpu_s(self) -> float:
        """Returns the CPU time of all threads so far, including the kernel's io_uring workers."""
        return cpu_s(Path(f"/proc/{self.child.pid}/stat"))

    @cached_property
    def compiler_threads(self) -> list[Path]:
        threads = []
        for thread in Path(f"/proc/{self.child.pid}/task").iterdir():
            # Other threads may end meanwhile.
            with suppress(FileNotFoundError, ProcessLookupError):
                if (thread / "comm").read_text().endswith(" CompilerThre\n"):
                    threads.append(thread)
        return threads

    def compiler_s(self) -> float:
        """Returns the CPU time of a JVM's JIT compiler so far."""
        return sum(cpu_s(it / "stat") for it in self.compiler_threads)


@dataclass(frozen=True)
class Cluster:
    address: str
    brokers: Sequence[Broker]
    data_disks: Sequence[Disk]
    journal_disks: Sequence[Disk] = ()

    def limit(self, limits: Limits) -> None:
        for disk in (*self.data_disks, *self.journal_disks):
            disk.limit(limits)


@dataclass(frozen=True)
class Report:
    """The JSON of `bench produce`, and its measured time in seconds since the Unix epoch."""

    json: Any
    began: float
    ended: float

    def bytes_per_second(self, began: float, ended: float) -> float:
        """Returns the rate of acknowledged values in a part of the measured time."""
        size_mb, previous = 0.0, self.began
        for point in self.json["timeline"]:
            end = self.began + point["t_s"]
            size_mb += point["mb_per_s"] * max(min(end, ended) - max(previous, began), 0)
            previous = end
        return size_mb * 1e6 / (ended - began)


class Producer:
    """A running `bench produce`, which keeps its topic."""

    def __init__(self, site: Site, name: str, address: str, options: Sequence[str]) -> None:
        self.latencies = site.root / f"{name}.hdr"
        self.process = site.spawn(
            name, site.programs / "bench", "produce", "-b", address, "--json", "--keep",
            "--no-profile", "--raw-seconds=0", f"--hdr-log={self.latencies}", *options,
        )

    def report(self) -> Report:
        report = json.loads(self.process.finish())
        began = float(re.findall(r"BaseTime: ([\d.]+)", self.latencies.read_text())[0])
        return Report(report, began, began + report["rate"]["elapsed_s"])


@dataclass(frozen=True)
class Site:
    """A directory for disks and processes, which all end with `stack`."""

    root: Path
    programs: Path
    stack: ExitStack
    clock: Clock = field(default_factory=Clock)

    def spawn(self, name: str, *command: str | Path) -> Process:
        return Process(self.root / name, [*self.clock.launcher(), *command], self.stack)

    def start_ringlog(
        self, data_disks: Sequence[Disk], journal_disks: Sequence[Disk], settings: Sequence[str],
        program: Path | None = None,
    ) -> Cluster:
        """Starts one node for each data disk. `program` replaces the site's `ringlog`."""
        ringlog, brokers = program or self.programs / "ringlog", []
        nodes = range(1, len(data_disks) + 1)
        voters = ",".join(f"{it}@127.0.0.1:{RINGLOG_PORT + 10 + it}" for it in nodes)
        for node, disk in zip(nodes, data_disks, strict=True):
            listeners = f"listeners=PLAINTEXT://127.0.0.1:{RINGLOG_PORT + node}"
            lines = [f"log.dirs={disk.directory}/data"]
            lines += [f"metrics.listener=127.0.0.1:{RINGLOG_PORT + 20 + node}"]
            if len(nodes) > 1:
                listeners += f",CONTROLLER://127.0.0.1:{RINGLOG_PORT + 10 + node}"
                lines += [f"node.id={node}", f"controller.quorum.voters={voters}"]
                lines += ["controller.listener.names=CONTROLLER"]
            if journal_disks:
                journals = journal_disks[node - 1].directory / "journals"
                journals.mkdir()
                lines += [f"shard.journal.dir={journals}"]
            brokers.append(Broker(self, f"ringlog-{node}", ringlog))
            cluster_id = CLUSTER_ID if len(nodes) > 1 else None
            brokers[-1].deploy(self.stack, [listeners, *lines, *settings], cluster_id)
        wait_until_ready(*brokers)
        for broker in brokers:
            if not self.clock.is_used_by(broker.child.pid):
                raise RunError(f"{ringlog} ignores LD_PRELOAD; slow time needs a dynamic build")
        return Cluster(f"127.0.0.1:{RINGLOG_PORT + 1}", brokers, data_disks, journal_disks)

    def start_kafka(self, jars: Path, disks: Sequence[Disk], slow_factor: float = 1) -> Cluster:
        """Starts one node for each disk, for loads whose clock is slower by `slow_factor`.

        Kafka keeps the real clock, because clock.c does not convert the JVM's timed waits.
        No timer paces its appends, and its periodic flushes get longer intervals.
        """
        brokers = []
        intervals = [f"{key}={ms * slow_factor:.0f}" for key, ms in KAFKA_INTERVALS_MS.items()]
        nodes = range(1, len(disks) + 1)
        voters = ",".join(f"{it}@127.0.0.1:{KAFKA_PORT + 10 + it}" for it in nodes)
        for node, disk in zip(nodes, disks, strict=True):
            disk.limit_dirty_pages(KAFKA_DIRTY_SIZE_MAX)
            listeners = f"listeners=PLAINTEXT://127.0.0.1:{KAFKA_PORT + node}"
            listeners += f",CONTROLLER://127.0.0.1:{KAFKA_PORT + 10 + node}"
            brokers.append(Broker(self, f"kafka-{node}", *JAVA, "-cp", f"{jars}/*"))
            brokers[-1].deploy(self.stack, [
                f"node.id={node}", "process.roles=broker,controller", listeners,
                f"log.dirs={disk.directory}/data", "controller.listener.names=CONTROLLER",
                f"controller.quorum.voters={voters}", *KAFKA_SETTINGS, *intervals,
            ], CLUSTER_ID)
        wait_until_ready(*brokers)
        return Cluster(f"127.0.0.1:{KAFKA_PORT + 1}", brokers, disks)

    def delete_topics(self, cluster: Cluster) -> None:
        """Lifts the limits of the disks, and waits until the topics' files are gone."""
        cluster.limit(Limits())
        topic = [str(self.programs / "ringlog"), "topic", "-b", cluster.address]
        names = re.findall(r"ringlog-bench\S*", self.spawn("list", *topic, "list").finish())
        if names:
            self.spawn("delete", *topic, "delete", *names).finish()
        directories = [it.directory / "data" for it in cluster.data_disks]
        cluster.brokers[0].wait_until(
            "delete", lambda: not any(any(it.glob("ringlog-bench*")) for it in directories)
        )
        subprocess.check_call(["sync", "--file-system", *directories])
