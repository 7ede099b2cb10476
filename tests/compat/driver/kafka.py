"""Real Kafka, a single node in KRaft mode, from the artifacts that tests/compat/install has fetched."""

import shutil
import tempfile
from pathlib import Path

from driver import wire
from driver.broker import free_port
from driver.clients import TOOLS
from driver.node_process import NodeProcess, wait_until_ready

VERSION = "4.4.0"
START_TIMEOUT_S = 120
STOP_TIMEOUT_S = 60
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
# The options of `format` that enable share groups.
SHARE_GROUPS = ("--feature", "share.version=2")


def java(*arguments, jars=TOOLS / "kafka"):
    return [
        "java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
        "-cp", f"{jars}/*", *arguments,
    ]


class Kafka(NodeProcess):
    """Brokers that come one after the other, each on a log directory that survives it."""

    def __init__(self, overrides=(), has_static_voters=False, format_options=()):
        self.directory = Path(tempfile.mkdtemp(prefix="kafka-compat-"))
        self.overrides = overrides
        self.format_options = format_options
        self.has_static_voters = has_static_voters
        self.address = f"127.0.0.1:{free_port()}"
        self.controller = f"127.0.0.1:{free_port()}"
        super().__init__(
            java(), self.directory / "server.properties", self.directory / "kafka.out",
            probe=lambda: wire.answers(self.address), timeout_s=START_TIMEOUT_S,
        )

    def configure(self, data):
        voters = {"controller.quorum.bootstrap.servers": self.controller}
        if self.has_static_voters:
            voters = {"controller.quorum.voters": f"1@{self.controller}"}
        own = {
            **voters,
            "process.roles": "broker,controller",
            "node.id": 1,
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{self.controller}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "log.dirs": data,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
        }
        self.write_properties(own, self.overrides)

    def format(self, data):
        voters = () if self.has_static_voters else ("--standalone",)
        self.configure(data)
        self.format_storage(CLUSTER_ID, *voters, *self.format_options)

    def start(self, data):
        self.configure(data)
        self.launch()
        wait_until_ready(self)

    def stop(self):
        """A clean stop; the directory stays."""
        self.terminate(STOP_TIMEOUT_S)

    def remove(self):
        shutil.rmtree(self.directory)


class OneKafka(Kafka):
    """Real Kafka on a fresh directory that goes with it."""

    def name(self):
        return f"Kafka {VERSION}"

    def start(self):
        data = tempfile.mkdtemp(prefix="data-", dir=self.directory)
        self.format(data)
        super().start(data)

    def stop(self):
        """At once: a clean stop of thousands of logs takes long, and nothing is kept."""
        self.kill()
        self.remove()


class KeptKafka(Kafka):
    """Real Kafka on one directory, killed and started again on it."""

    def __init__(self, overrides=()):
        super().__init__(overrides)
        self.data = self.directory / "data"

    def name(self):
        return f"Kafka {VERSION}"

    def start(self):
        if not self.data.exists():
            self.format(self.data)
        super().start(self.data)

    def abandon(self):
        self.kill()
        self.remove()
