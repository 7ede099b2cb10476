"""Runs shell commands with Ringlog's programs in private network, mount and PID namespaces."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_SECONDS = 120
INSIDE = "RINGLOG_IN_SANDBOX"


@contextmanager
def entered(usage: str | None) -> Iterator[Path]:
    """Restarts this script in the namespaces, in an empty directory. Yields its argument.

    Only loopback exists there, and every process ends with the script.
    """
    if len(sys.argv) != 2 or not Path(sys.argv[1], "ringlog").is_file():
        sys.exit(usage)
    if INSIDE not in os.environ:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        command += ["--map-root-user"] if os.getuid() else []
        # Not /tmp, which may be a tmpfs.
        with tempfile.TemporaryDirectory(prefix="ringlog-check.", dir="/var/tmp") as directory:
            variables = {k: v for k, v in os.environ.items() if not k.startswith("RINGLOG_")}
            variables |= {INSIDE: directory, "XDG_CACHE_HOME": directory}
            sys.exit(subprocess.call([*command, sys.executable, *sys.argv], env=variables))
    binaries = Path(sys.argv[1]).resolve()
    os.environ["PATH"] = f"{binaries}:{os.environ['PATH']}:/usr/sbin"
    os.chdir(os.environ[INSIDE])
    run("ip link set lo up")
    yield binaries


def eventually(condition: Callable[[], object], failure: Callable[[], str]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out: {failure()}")
        time.sleep(0.05)


def attempt(command: str) -> subprocess.CompletedProcess[str]:
    shell = ["bash", "-eo", "pipefail", "-c", command]
    return subprocess.run(shell, input="", capture_output=True, text=True, timeout=DEADLINE_SECONDS)


def run(command: str) -> str:
    """Returns the output of a command that must succeed."""
    done = attempt(command)
    if done.returncode:
        sys.exit(f"`{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Terminal:
    """A command that runs until Ctrl-C."""

    def __init__(self, command: str) -> None:
        self.command = command
        with tempfile.NamedTemporaryFile(dir=".", suffix=".out", delete=False) as file:
            self.path = Path(file.name)
            self.process = subprocess.Popen(
                ["bash", "-c", f"exec {command}"],
                stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True,
            )

    def output(self) -> str:
        return self.path.read_text()

    def wait_for(self, text: str) -> Terminal:
        def failure() -> str:
            return f"`{self.command}` did not print `{text}`:\n{self.output()}"

        eventually(lambda: text in self.output() or self.process.poll() is not None, failure)
        if text not in self.output():
            sys.exit(failure())
        return self


def stop(*terminals: Terminal) -> None:
    """Presses Ctrl-C in each terminal. Its command must still run, and must end cleanly."""
    for terminal in terminals:
        if terminal.process.poll() is not None:
            sys.exit(f"`{terminal.command}` ended by itself:\n{terminal.output()}")
        os.killpg(terminal.process.pid, signal.SIGINT)
    for terminal in terminals:
        if terminal.process.wait(DEADLINE_SECONDS):
            sys.exit(f"`{terminal.command}` did not stop cleanly:\n{terminal.output()}")
