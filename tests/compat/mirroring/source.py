"""A Kafka cluster of any version, as the source of a mirror."""

from pathlib import Path

from driver import kafka
from driver.broker import free_port
from driver.clients import TOOLS
from driver.cluster import eventually
from driver.groups import call, check_code
from driver.network import Loopback
from driver.nodes import START_TIMEOUT_S, Node
from driver.records import check, check_equal
from secure import acls, settings
from secure.certificates import Authority

USER = "copier"
# The permissions that docs/migration.md lists. None of them allows a write.
PERMISSIONS = (
    ("Read", acls.TOPIC), ("DescribeConfigs", acls.TOPIC), ("Describe", acls.GROUP),
    ("Describe", acls.CLUSTER),
)
CLUSTER_ID = "bWlycm9yLXNvdXJjZS1pZA"
SETTINGS = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.min.isr": 1,
    "log.cleaner.backoff.ms": 1000,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "log.index.size.max.bytes": 1 << 16,
    "zookeeper.session.timeout.ms": 6000,
}


class Source:
    """The test's own clients use a plaintext listener. A secure source has another for mirrors."""

    def __init__(self, root: Path, version: str, count: int, is_secure: bool) -> None:
        self.root = root
        self.jars = TOOLS / ("kafka" if version == kafka.VERSION else f"kafka-{version}")
        self.nodes = [Node(each + 1, root, Loopback(), self.java()) for each in range(count)]
        # KRaft has transactions only from Kafka 3.0.
        self.zookeeper = Node(0, root, Loopback()) if version.startswith("2.") else None
        self.bootstrap = ",".join(node.address for node in self.nodes)
        self.authority = Authority(root / "authority") if is_secure else None
        self.mirror_address = f"127.0.0.1:{free_port()}" if is_secure else self.bootstrap

    def java(self, *arguments: object) -> list[object]:
        return kafka.java("-Dlog4j2.level=WARN", *arguments, jars=self.jars)

    def configure(self, node: Node) -> None:
        count = len(self.nodes)
        own = SETTINGS | {
            "log.dirs": node.log_dirs[0],
            "listeners": f"PLAINTEXT://{node.address}",
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,MIRROR:SASL_SSL",
            "default.replication.factor": count,
            "offsets.topic.replication.factor": count,
            "transaction.state.log.replication.factor": count,
            "min.insync.replicas": min(count, 2),
        }
        if self.zookeeper:
            own |= {"broker.id": node.id, "zookeeper.connect": self.zookeeper.address}
        else:
            own["listeners"] += f",CONTROLLER://{node.controller}"
            own |= {
                "node.id": node.id,
                "process.roles": "broker,controller",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters":
                    ",".join(f"{each.id}@{each.controller}" for each in self.nodes),
            }
        if self.authority:
            own["listeners"] += f",MIRROR://{self.mirror_address}"
            own |= settings.store("keystore", self.authority.issue("kafka", ["127.0.0.1"]).both)
            own |= settings.sasl_listener("MIRROR", [settings.PLAIN], [USER])
            own |= settings.authorizer("ANONYMOUS")
        node.write_properties(own)

    def start(self) -> None:
        if self.zookeeper:
            host, port = self.zookeeper.address.split(":")
            self.zookeeper.write_properties({
                "dataDir": self.zookeeper.log_dirs[0], "clientPortAddress": host,
                "clientPort": port, "admin.enableServer": "false", "tickTime": 1000,
            })
            self.zookeeper.launch(self.java("org.apache.zookeeper.server.ZooKeeperServerMain"))
        for node in self.nodes:
            self.configure(node)
            if not self.zookeeper:
                node.format_storage(CLUSTER_ID)
        self.launch(*self.nodes)
        if self.authority:
            request = {"Creations": [acls.acl(USER, *each) for each in PERMISSIONS]}
            for result in call(self.bootstrap, "CreateAcls", 2, request)["Results"]:
                check_code(result)

    def launch(self, *nodes: Node) -> None:
        for node in nodes:
            node.launch()
        eventually(self.check_in_sync, START_TIMEOUT_S)

    def check_in_sync(self) -> None:
        for node in self.nodes:
            node.check_alive()
            metadata = call(node.address, "Metadata", 8, {"Topics": None})
            check_equal(len(metadata["Brokers"]), len(self.nodes), "the source's brokers")
            for topic in metadata["Topics"]:
                for each in topic["Partitions"]:
                    is_complete = len(each["IsrNodes"]) == len(each["ReplicaNodes"])
                    is_in_sync = each["LeaderId"] > 0 and is_complete
                    check(is_in_sync, f"the source has {topic['Name']} as {each}")

    def client_file(self, name: str, secret: str | None = None) -> Path:
        login = settings.Login(self.authority.certificate, None, settings.PLAIN, USER, secret)
        properties = login.java() | {"bootstrap.servers": self.mirror_address}
        return settings.write(self.root / f"{name}.properties", properties)

    def close(self) -> None:
        for node in filter(None, [*self.nodes, self.zookeeper]):
            node.kill()
