"""The broker under test: Ringlog on a temporary directory, or any other by its
address."""

import contextlib
import ctypes
import os
import secrets
import select
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

from driver import wire
from driver.node_process import NodeProcess, wait_until_ready

ROOT = Path(__file__).resolve().parents[3]
START_TIMEOUT_S = 60
STOP_TIMEOUT_S = 60
# Below the kernel's ephemeral range.
PORTS = range(10_000, 19_000)
RETURNED_PORTS = set()


def programs(*names):
    """Returns the directory of these programs, which tests/programs finds or builds."""
    return Path(subprocess.check_output([ROOT / "tests" / "programs", *names], text=True).strip())


def build():
    return programs("ringlog") / "ringlog"


def free_port():
    """Returns an unused port that neither another call nor a bind to port 0 will get."""
    for _ in range(100):
        port = secrets.choice(PORTS)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if port not in RETURNED_PORTS:
                RETURNED_PORTS.add(port)
                return port
    raise RuntimeError("no unused port on 127.0.0.1")


class Ringlog(NodeProcess):
    """One broker process on a directory that survives the process."""

    def __init__(self, binary=None, directory=None, overrides=(), launcher=()):
        self.overrides = overrides
        self.binary = binary or build()
        self.directory = Path(directory or tempfile.mkdtemp(prefix="ringlog-compat-"))
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(
            [self.binary], self.directory / "server.properties", self.directory / "broker.out",
            launcher, probe=lambda: wire.answers(self.address), timeout_s=START_TIMEOUT_S,
        )

    def name(self):
        done = subprocess.run([self.binary, "--version"], capture_output=True, text=True)
        return done.stdout.strip() or "ringlog"

    def start(self):
        self.program = [self.binary]
        own = {"listeners": f"PLAINTEXT://{self.address}", "log.dirs": self.directory / "data"}
        self.launch_with(own, self.overrides)
        wait_until_ready(self)

    def abandon(self):
        """Ends it, in whatever state it is; the directory stays."""
        self.kill()

    def stop(self):
        """A clean stop; the directory goes."""
        self.end()
        shutil.rmtree(self.directory)

    def end(self):
        """A clean stop, by pid; the directory stays. Another exit code is an error."""
        self.terminate(STOP_TIMEOUT_S)


class Running:
    """A broker that somebody else starts and stops, by its address."""

    def __init__(self, address, name=None):
        self.address = address
        self.label = name or address

    def name(self):
        return self.label

    def start(self):
        if not wire.answers(self.address):
            raise RuntimeError(f"no Kafka broker answers at {self.address}")

    def stop(self):
        pass


class Commanded:
    """A broker that is started by a command, which leaves its pid in a file: real Kafka."""

    def __init__(self, address, start_command, pid_file):
        self.address = address
        self.start_command = start_command
        self.pid_file = Path(pid_file)

    def name(self):
        return self.address

    def start(self):
        subprocess.run(self.start_command, shell=True, check=True, stdin=subprocess.DEVNULL)
        if not wire.wait_until_answers(self.address, START_TIMEOUT_S):
            raise RuntimeError(f"no broker answers at {self.address} after its start")

    def signal(self, number):
        os.kill(int(self.pid_file.read_text()), number)

    def end(self, number):
        pid = int(self.pid_file.read_text())
        # Not our child: a descriptor of the process can be waited for all the same.
        # Some builds of Python lack os.pidfd_open.
        handle = ctypes.CDLL(None, use_errno=True).pidfd_open(pid, 0)
        if handle < 0:
            raise OSError(ctypes.get_errno(), f"cannot open process {pid}")
        os.kill(pid, number)
        select.select([handle], [], [], STOP_TIMEOUT_S)
        os.close(handle)

    def abandon(self):
        self.kill()

    def kill(self):
        self.end(signal.SIGKILL)

    def stop(self):
        self.end(signal.SIGTERM)
