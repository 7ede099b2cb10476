"""One secured broker, Ringlog or Kafka, from the same properties file."""

from collections.abc import Sequence
from pathlib import Path

from driver import kafka, wire
from driver.broker import free_port
from driver.node_process import NodeProcess, wait_until_ready
from secure.settings import Properties
from secure.tokens import Provider

CONTROLLER = "CONTROLLER"


class SecuredNode(NodeProcess):
    """Runs `binary`, or Kafka if it is None. `protocols` has the protocol of each listener; the
    first one is the inter-broker listener and must not use TLS."""

    def __init__(self, binary: Path | None, directory: Path, protocols: dict[str, str]) -> None:
        self.directory = directory
        self.protocols = protocols
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in protocols}
        super().__init__(
            [binary] if binary else kafka.java(),
            directory / "server.properties", directory / "broker.log",
            probe=lambda: wire.answers(next(iter(self.addresses.values()))),
        )

    def defaults(self) -> Properties:
        properties = {
            "node.id": "1",
            "log.dirs": str(self.directory / "data"),
            "listeners": ",".join(f"{name}://{each}" for name, each in self.addresses.items()),
            "listener.security.protocol.map":
                ",".join(f"{name}:{each}" for name, each in self.protocols.items()),
            "inter.broker.listener.name": next(iter(self.protocols)),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "group.initial.rebalance.delay.ms": "0",
            "metrics.listener": "",
        }
        if CONTROLLER not in self.protocols:
            return properties
        return properties | {
            "process.roles": "broker,controller",
            "controller.listener.names": CONTROLLER,
            "controller.quorum.bootstrap.servers": self.addresses[CONTROLLER],
        }

    def start(self, own: Properties, provider: Provider, formatting: Sequence[str] = ()) -> None:
        """Without a controller listener, Ringlog starts as a single node and is not formatted."""
        self.write_properties(self.defaults() | own)
        if self.is_kafka:
            formatting = [*formatting, *kafka.SHARE_GROUPS]
            self.program = kafka.java(provider.java_option)
        if CONTROLLER in self.protocols:
            self.format_storage(kafka.CLUSTER_ID, "--standalone", *formatting)
        self.launch()
        wait_until_ready(self)
