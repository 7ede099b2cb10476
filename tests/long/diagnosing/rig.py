"""Three nodes with a disk each, and a monitor. The ports are those of a private network."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

from driver.groups import call
from driver.node_process import HTTP, NodeProcess, is_ready_at, wait_until_ready

NODE_IDS = (1, 2, 3)
DEADLINE_S = 60
MONITOR = "127.0.0.1:30000"
PASSWORD = "diagnosis-password"
*OTHER_CPUS, LEADER_CPU = sorted(os.sched_getaffinity(0))


def run(*command):
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_for(what, find):
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if found := find():
                return found
        time.sleep(0.05)
    raise TimeoutError(f"waited in vain for {what}")


def get(address, path, data=None, **headers):
    request = urllib.request.Request(f"http://{address}{path}", data, headers)
    with HTTP.open(request, timeout=DEADLINE_S) as response:
        return response.read()


class Scope(contextlib.ExitStack):
    """Ends its processes and threads."""

    def __init__(self):
        super().__init__()
        self.pids = []

    def start(self, *command, **options):
        process = subprocess.Popen([str(word) for word in command], **options)
        self.pids.append(process.pid)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def repeat(self, step):
        """Calls `step` on a thread until the scope ends."""
        ended, deadline = threading.Event(), time.monotonic() + DEADLINE_S

        def loop():
            while not ended.is_set() and time.monotonic() < deadline:
                step()

        thread = threading.Thread(target=loop)
        thread.start()
        self.callback(thread.join)
        self.callback(ended.set)

    def mount(self, target, *arguments):
        target.mkdir(exist_ok=True)
        run("mount", *arguments, target)
        self.callback(run, "umount", "--lazy", target)


class Node(NodeProcess):
    def __init__(self, rig, node_id, settings):
        self.id = node_id
        self.address, self.controller, self.metrics, self.internal = (
            f"127.0.0.1:{30000 + 10 * node_id + index}" for index in range(4)
        )
        self.image = rig.directory / f"image-{node_id}"
        self.disk = rig.directory / f"disk-{node_id}"
        self.log_dir = self.disk / "data"
        self.mount_disk(rig)
        voters = ",".join(f"{it}@127.0.0.1:{30001 + 10 * it}" for it in NODE_IDS)
        super().__init__(
            [rig.ringlog], rig.directory / f"{node_id}.properties",
            rig.output / f"node-{node_id}.log",
            probe=lambda: is_ready_at(self.metrics), timeout_s=DEADLINE_S,
        )
        self.log.unlink(missing_ok=True)
        self.deploy(rig, [
            f"node.id={node_id}", "process.roles=broker,controller",
            f"listeners=A://{self.address},B://{self.internal},C://{self.controller}",
            "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT",
            "inter.broker.listener.name=B", "controller.listener.names=C",
            f"controller.quorum.voters={voters}", f"log.dirs={self.log_dir}",
            f"metrics.listener={self.metrics}", "shards=2", "shard.cpus=none",
            "memory.total.bytes=268435456", "shard.journal.bytes=4194304", *settings,
        ], "MkU3OEVBNTcwNTJENDM2Qg")
        rig.pids.append(self.process.pid)

    def mount_disk(self, rig):
        fuse = rig.directory / f"fuse-{self.id}"
        fuse.mkdir()
        run("truncate", "-s", "1G", self.image)
        run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", self.image)
        rig.start(sys.executable, Path(__file__).with_name("disk.py"), self.image, fuse)
        wait_for("the disk", (fuse / "image").exists)
        self.disk.mkdir()
        run("mount", "-o", "loop", fuse / "image", self.disk)
        # The kernel closes the files of an io_uring some time after its process has ended.
        rig.callback(wait_for, "the disk to be unused", self.try_unmount)

    def try_unmount(self):
        return subprocess.run(["umount", self.disk], capture_output=True).returncode == 0

    def connection_count(self, shard):
        return json.loads(get(self.metrics, "/status"))["shards"][shard]["connections"]


class Rig(Scope):
    def open(self, programs, output, settings):
        self.ringlog, self.output = programs / "ringlog", output
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="diagnosis-")))
        # The host's disk would add delays of its own.
        self.mount(self.directory, "-t", "tmpfs", "images")
        self.nodes = {it: Node(self, it, settings) for it in NODE_IDS}
        wait_until_ready(*self.nodes.values())
        self.address = self.nodes[1].address
        self.start(
            programs / "ringlog-monitor", "-b", self.address, "--listen", MONITOR, "--interval", 2,
            cwd=self.directory, env=os.environ | {"RINGLOG_MONITOR_ADMIN_PASSWORD": PASSWORD},
            **self.log("monitor"),
        )
        form = f"name=admin&password={PASSWORD}".encode()
        login = wait_for("the monitor", lambda: get(MONITOR, "/api/login", form))
        self.authorization = f"Bearer {json.loads(login)['token']}"

    def log(self, name):
        file = self.enter_context(open(self.output / f"{name}.log", "w"))
        return {"stdout": file, "stderr": file}

    def command(self, *words):
        return run(self.ringlog, *words, "-b", self.address)

    def page(self, path):
        path = f"/api/clusters/default{path}"
        return json.loads(get(MONITOR, path, Authorization=self.authorization))

    def leaders(self, prefix):
        """Returns the partition that each node leads in the topic whose name has the prefix."""
        topics = call(self.address, "Metadata", 4, {"Topics": None})["Topics"]
        return {
            it["LeaderId"]: it["PartitionIndex"]
            for topic in topics if topic["Name"].startswith(prefix) for it in topic["Partitions"]
        }

    def find_leader(self):
        """Sets the leader and one follower of the benchmark's partition."""
        (leader_id,) = wait_for("the benchmark's topic", lambda: self.leaders("ringlog-bench"))
        self.leader, self.follower = self.nodes[leader_id], self.nodes[leader_id % 3 + 1]

    def isolate_leader(self, thread_prefix=""):
        """Gives the leader's threads with this prefix a CPU that the rest of the test avoids."""
        for pid in [os.getpid(), *self.pids]:
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                    name = (thread / "comm").read_text()
                    is_chosen = pid == self.leader.process.pid and name.startswith(thread_prefix)
                    cpus = [LEADER_CPU] if is_chosen else OTHER_CPUS
                    os.sched_setaffinity(int(thread.name), cpus)
        self.callback(os.sched_setaffinity, 0, [*OTHER_CPUS, LEADER_CPU])
