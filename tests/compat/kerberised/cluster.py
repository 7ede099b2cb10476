"""Nodes of Ringlog or Kafka with Kerberos on every listener, from the same files."""

import base64
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from driver import kafka, wire
from driver.broker import free_port
from driver.node_process import Command, NodeProcess, wait_until_ready
from kerberised.kdc import REALM, Realm
from secure import settings
from secure.certificates import Authority
from secure.settings import Properties, of_listener, store

# The suite sets the variable where it has a hosts file of its own.
HOST = os.environ.get("RINGLOG_KERBEROS_HOST", "localhost")
USER_REALM_SUFFIX = ".USERS"
SERVICE = f"kafka/{HOST}"
MODULE = "com.sun.security.auth.module.Krb5LoginModule"
ADMIN = "admin"
TOKEN_KEY = "the-key-of-all-tokens"
# Sessions end before their tickets, so connections re-authenticate with new ones.
SESSION_LIFETIME_MS = 15_000
RULES = (
    f"RULE:[2:$1@$0](kafka@{REALM})s/.*/node/",
    "RULE:[2:$1-$2](job-.*)s/[.]/_/g/U",
    "RULE:[1:$1@$0](unmapped@.*)",
    f"RULE:[1:$1@$0](.*{USER_REALM_SUFFIX})s/@.*//",
    "DEFAULT",
)
# Kafka's default is longer than the tickets last.
JAVA_RELOGIN = {"sasl.kerberos.min.time.before.relogin": "1000"}


def keytab_entry(keytab: Path, principal: str) -> str:
    options = f'useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}"'
    return f"{MODULE} required {options};"


class Node(NodeProcess):
    def __init__(self, node_id: int, directory: Path, program: Command) -> None:
        self.id = node_id
        self.directory = directory / f"node-{node_id}"
        self.directory.mkdir()
        self.ports = {name: free_port() for name in ("CLIENT", "SECURE", "CONTROLLER")}
        self.address = self.at("CLIENT")
        super().__init__(
            program, self.directory / "server.properties", self.directory / "broker.log",
            probe=lambda: wire.answers(self.address), timeout_s=2 * kafka.START_TIMEOUT_S,
        )

    def at(self, listener: str) -> str:
        return f"{HOST}:{self.ports[listener]}"


class Cluster:
    """Runs `binary`, or Kafka if it is None. Clients and controllers use SASL_PLAINTEXT with a JAAS
    file. Brokers connect to each other with SASL_SSL and `sasl.jaas.config`."""

    def __init__(
        self, binary: Path | None, directory: Path, kdc: Realm, authority: Authority, count: int
    ) -> None:
        directory.mkdir()
        self.binary = binary
        self.id = base64.urlsafe_b64encode(directory.name.encode().ljust(16))[:22].decode()
        self.entry = keytab_entry(kdc.keytab(SERVICE), f"{SERVICE}@{REALM}")
        jaas = directory / "kafka_server_jaas.conf"
        jaas.write_text(
            f"KafkaServer {{\n    {self.entry}\n"
            f"    {settings.jaas(settings.SCRAM_256, {})}\n}};\n"
        )
        self.java_options = [
            f"-Djava.security.auth.login.config={jaas}",
            f"-Djava.security.krb5.conf={kdc.configuration}",
        ]
        program = [binary] if binary else kafka.java(*self.java_options)
        self.nodes = [Node(node_id, directory, program) for node_id in range(1, count + 1)]
        self.servers = ",".join(node.address for node in self.nodes)
        self.stores = store("keystore", authority.issue(directory.name, [HOST]).both)
        self.stores |= store("truststore", authority.certificate)
        self.overrides: Properties = {}

    def properties(self, node: Node) -> Properties:
        voters = (f"{each.id}@{each.at('CONTROLLER')}" for each in self.nodes)
        own = {"sasl.enabled.mechanisms": "GSSAPI"}
        return {
            "process.roles": "broker,controller",
            "node.id": str(node.id),
            "log.dirs": str(node.directory / "data"),
            "controller.quorum.voters": ",".join(voters),
            "controller.listener.names": "CONTROLLER",
            "listeners": ",".join(f"{name}://127.0.0.1:{at}" for name, at in node.ports.items()),
            "advertised.listeners": ",".join(f"{name}://{node.at(name)}" for name in node.ports),
            "listener.security.protocol.map":
                "CLIENT:SASL_PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name": "SECURE",
            "sasl.enabled.mechanisms": "GSSAPI,SCRAM-SHA-256",
            **of_listener("CONTROLLER", own),
            **of_listener("SECURE", own | {"gssapi.sasl.jaas.config": self.entry}),
            "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": ", ".join(RULES),
            "connections.max.reauth.ms": str(SESSION_LIFETIME_MS),
            "delegation.token.secret.key": TOKEN_KEY,
            "delegation.token.expiry.check.interval.ms": "2000",
            "default.replication.factor": str(len(self.nodes)),
            "offsets.topic.replication.factor": str(len(self.nodes)),
            "offsets.topic.num.partitions": "2",
            "min.insync.replicas": str(min(2, len(self.nodes))),
            "auto.create.topics.enable": "false",
            "group.initial.rebalance.delay.ms": "0",
            "metrics.listener": "",
            "shards": "2",
            **JAVA_RELOGIN,
            **settings.authorizer(ADMIN, "node"),
            **self.stores,
            **self.overrides,
        }

    def launch(self, node: Node) -> None:
        node.write_properties(self.properties(node))
        # A node finds krb5.conf only as Kafka's scripts name it.
        node.environment = os.environ | {"KAFKA_OPTS": " ".join(self.java_options)}
        del node.environment["KRB5_CONFIG"]
        if not (node.directory / "data").exists():
            node.format_storage(self.id)
        node.launch()

    def start(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.launch, self.nodes))
        wait_until_ready(*self.nodes)

    def restart(self, node: Node) -> None:
        node.terminate(2 * kafka.STOP_TIMEOUT_S)
        self.launch(node)
        wait_until_ready(node)

    def close(self) -> None:
        for node in self.nodes:
            node.kill()
