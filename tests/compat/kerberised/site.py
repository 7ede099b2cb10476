"""The realm, the cluster and the clients of tests/compat/kerberos."""

import itertools
import os
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

from driver import kafka, process
from driver.cluster import eventually
from driver.records import Mismatch, check
from kerberised import gss
from kerberised.cluster import ADMIN, JAVA_RELOGIN, MODULE, SERVICE, Cluster, keytab_entry
from kerberised.kdc import REALM, Realm
from replication.tools import ToolRunner
from secure import settings
from secure.certificates import Authority
from secure.settings import Properties, store

ALICE = "alice"
PLAINTEXT = {"security.protocol": "SASL_PLAINTEXT", "sasl.kerberos.service.name": "kafka"}


class AdminTools(ToolRunner):
    """Kafka's tools as a super user. Their properties leave the mechanism at Kafka's default."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.directory, [f"-Djava.security.krb5.conf={site.kdc.configuration}"])
        self.servers = site.cluster.servers
        self.properties = site.file(site.keytab_login(ADMIN))

    def connection_options(self) -> list[str]:
        return ["--bootstrap-server", self.servers, "--command-config", str(self.properties)]


class Site:
    """`programs` has Ringlog's programs, whose client also runs against Kafka."""

    def __init__(
        self, programs: Path, is_kafka: bool, kdc: Realm, node_count: int, stack: ExitStack
    ) -> None:
        self.programs, self.is_kafka = programs, is_kafka
        self.kdc, self.directory, self.stack = kdc, kdc.directory.parent, stack
        self.numbers = itertools.count()
        for principal in (SERVICE, ADMIN, ALICE):
            self.kdc.add(principal)
        self.authority = Authority(self.directory / "authority")
        binary = None if is_kafka else programs / "ringlog"
        self.cluster = self.start_cluster("cluster", binary, node_count)
        self.address = self.cluster.nodes[0].address
        self.tools = stack.enter_context(closing(AdminTools(self)))

    def start_cluster(
        self, name: str, binary: Path | None, count: int, overrides: Properties | None = None
    ) -> Cluster:
        cluster = Cluster(binary, self.directory / name, self.kdc, self.authority, count)
        cluster.overrides = overrides or {}
        self.stack.enter_context(closing(cluster)).start()
        return cluster

    def file(self, properties: Properties) -> Path:
        path = self.directory / f"client-{next(self.numbers)}.properties"
        return settings.write(path, properties)

    def keytab_login(self, principal: str, keytab: Path | None = None) -> Properties:
        entry = keytab_entry(keytab or self.kdc.keytab(principal), principal)
        return PLAINTEXT | JAVA_RELOGIN | {"sasl.jaas.config": entry}

    def cache_login(self, cache: Path) -> Properties:
        entry = f'{MODULE} required useTicketCache=true renewTGT=true ticketCache="{cache}";'
        return PLAINTEXT | {"sasl.jaas.config": entry}

    def librdkafka_login(self, principal: str) -> Properties:
        return PLAINTEXT | {
            "sasl.mechanisms": "GSSAPI",
            "sasl.kerberos.keytab": str(self.kdc.keytab(principal)),
            "sasl.kerberos.principal": principal,
            "sasl.kerberos.min.time.before.relogin": "10000",
        }

    def java_tls(self) -> Properties:
        return {"security.protocol": "SASL_SSL"} | store("truststore", self.authority.certificate)

    def librdkafka_tls(self) -> Properties:
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.authority.certificate)}

    def ringlog(self, line: str, login: Properties, servers: str | None = None) -> list[object]:
        """Returns a command line of `ringlog`. The line's words are separated by spaces."""
        options = ["-b", servers or self.cluster.servers, "--command-config", self.file(login)]
        return [self.programs / "ringlog", *line.split(), *options]

    def kcat(self, line: str, login: Properties, servers: str | None = None) -> list[object]:
        # librdkafka runs kinit, which replaces the default ticket cache.
        cache = f"KRB5CCNAME={self.kdc.directory}/kcat-{next(self.numbers)}.cache"
        options = ["-b", servers or self.cluster.servers, "-F", self.file(login)]
        return ["env", cache, "kcat", "-E", *options, *line.split()]

    def java(
        self, tool: str, line: str, login: Properties, servers: str, krb5: Path | None = None
    ) -> list[object]:
        return kafka.java(
            f"-Djava.security.krb5.conf={krb5 or self.kdc.configuration}",
            f"org.apache.kafka.tools.{tool}",
            "--bootstrap-server", servers, "--command-config", self.file(login), *line.split(),
        )

    def create_topic(self, name: str, *users: str) -> str:
        """Creates a topic that these users may use, and waits until every node knows of it."""
        for user in users:
            self.tools.run(
                f"kafka-acls --add --allow-principal User:{user} --operation All --topic {name}"
            )
        self.tools.run(f"kafka-topics --create --topic {name} --partitions 3")
        self.wait_until_in_sync(name)
        return name

    def wait_until_in_sync(self, topic: str) -> None:
        def check_node(address: str) -> None:
            with self.connect(ADMIN, address) as connection:
                (found,) = connection.call("Metadata", 4, {"Topics": [{"Name": topic}]})["Topics"]
            counts = [len(each["IsrNodes"]) for each in found["Partitions"]]
            check(counts == [3, 3, 3], f"{address} has {found}")

        for node in self.cluster.nodes:
            eventually(lambda address=node.address: check_node(address), 120)

    def context(self, principal: str, flags: int = gss.MUTUAL | gss.INTEGRITY) -> gss.Context:
        return gss.Context(self.kdc.kinit(principal, "raw"), f"{SERVICE}@{REALM}", flags)

    def connect(self, principal: str, address: str | None = None) -> gss.Connection:
        return gss.Connection(address or self.address).log_in(self.context(principal))

    def expect_audit(self, text: str) -> None:
        """Waits until a node of Ringlog has logged this cause. Kafka has its own words."""
        def is_logged() -> None:
            logs = (node.log.read_text(errors="replace") for node in self.cluster.nodes)
            check(any(text in log for log in logs), f"no node has logged {text!r}")

        if not self.is_kafka:
            eventually(is_logged)


def expect_failure(command: list[object], *texts: str, **variables: object) -> None:
    """Runs a command with these environment variables, and checks its error."""
    done = subprocess.run(
        [str(word) for word in command], capture_output=True, text=True, stdin=subprocess.DEVNULL,
        timeout=process.TIMEOUT_S, env=os.environ | {k: str(v) for k, v in variables.items()},
    )
    if done.returncode == 0 or not all(text in done.stderr for text in texts):
        raise Mismatch(f"expected {texts}, but got exit code {done.returncode}:\n{done.stderr}")
