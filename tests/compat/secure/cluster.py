"""Three nodes with TLS and authentication on every listener, and StandardAuthorizer."""

import argparse
import os

from driver.cluster import eventually
from driver.groups import check_code
from driver.network import Loopback
from driver.nodes import NODE_IDS, Node, Nodes
from driver.records import check_equal
from secure import acls, connector, settings
from secure.certificates import KEY_PASSWORD, STORE_PASSWORD, Authority
from secure.settings import OAUTHBEARER, PLAIN, SCRAM_256, SCRAM_512, Login, of_listener, store
from secure.tokens import Provider, password

# How the nodes authenticate on the controller listener.
CONTROLLER_MECHANISMS = {"plain": PLAIN, "mtls": None, "oauthbearer": OAUTHBEARER, "jks": PLAIN}
ADMIN, NODE = "admin", "node"
# Each client logs in as the user of its own name.
CLIENT_MECHANISMS = {"java": SCRAM_512, "librdkafka": SCRAM_256, "franz-go": PLAIN}
# Short enough that clients and nodes re-authenticate during the faults.
SESSION_LIFETIME_MS = 10_000
# Connection setup includes TLS and SCRAM, which take seconds in a new JVM on a busy machine.
SETUP = {"socket.connection.setup.timeout.ms": "8000"}
JAVA_SETUP = {"socket.connection.setup.timeout.max.ms": "8000"}


class SecuredNodes(Nodes):
    """Brokers log in to each other with SCRAM. The clients' users are not super users."""

    def __init__(self, arguments: argparse.Namespace, network: Loopback) -> None:
        super().__init__(arguments, network)
        self.mechanism = CONTROLLER_MECHANISMS[arguments.secure]
        self.authority = Authority(self.directory / "authority")
        self.provider = Provider(self.directory, network.own_host)
        self.java_options.append(self.provider.java_option)
        self.format_options += settings.add_scram(SCRAM_512, NODE)
        for user, mechanism in CLIENT_MECHANISMS.items():
            if mechanism != PLAIN:
                self.format_options += settings.add_scram(mechanism, user)
        self.internal = {each: network.third_address(each) for each in NODE_IDS}
        self.stores = {node.id: self.create_stores(node) for node in self.all.values()}
        for node in self.all.values():
            connector.register(node.address, ADMIN, self.authority.certificate)

    def create_stores(self, node: Node) -> settings.Properties:
        identity = self.authority.issue(f"{NODE}-{node.id}", [node.address.partition(":")[0]])
        return store("keystore", identity.both) | store("truststore", self.authority.certificate)

    def listeners(self, node: Node) -> dict[str, object]:
        protocol = "SASL_SSL" if self.mechanism else "SSL"
        return {
            "listeners": f"CLIENT://{node.address},INTERNAL://{self.internal[node.id]},"
                         f"CONTROLLER://{node.controller}",
            "listener.security.protocol.map":
                f"CLIENT:SASL_SSL,INTERNAL:SASL_SSL,CONTROLLER:{protocol}",
            "inter.broker.listener.name": "INTERNAL",
            "connections.max.reauth.ms": SESSION_LIFETIME_MS,
            **settings.authorizer(ADMIN, NODE),
            **self.stores[node.id],
            **self.authentication(),
        }

    def authentication(self) -> settings.Properties:
        return {
            "sasl.mechanism.inter.broker.protocol": SCRAM_512,
            **settings.sasl_listener("CLIENT", CLIENT_MECHANISMS.values(), (ADMIN, "franz-go")),
            **settings.sasl_listener("INTERNAL", [SCRAM_512], (), {SCRAM_512: NODE}),
            **self.controller_listener(),
        }

    def controller_listener(self) -> settings.Properties:
        if self.mechanism is None:
            rules = {"ssl.principal.mapping.rules": f"RULE:^CN=({NODE})-.*$/$1/"}
            return rules | of_listener("CONTROLLER", {"ssl.client.auth": "required"})
        properties = {"sasl.mechanism.controller.protocol": self.mechanism}
        own = {self.mechanism: NODE}
        properties |= settings.sasl_listener("CONTROLLER", [self.mechanism], [NODE], own)
        if self.mechanism == OAUTHBEARER:
            properties["sasl.oauthbearer.token.endpoint.url"] = self.provider.token_url
            properties |= settings.token_validation(self.provider)
        return properties

    def client_properties(self, client: str) -> dict[str, str]:
        login = Login(self.authority.certificate, None, CLIENT_MECHANISMS[client], client)
        own = login.java() | JAVA_SETUP if client == "java" else login.librdkafka()
        return super().client_properties(client) | own | SETUP

    def admit_clients(self, topic: str) -> None:
        creations = [
            acls.acl(user, operation, kind, name)
            for user in CLIENT_MECHANISMS
            for operation, kind, name in (
                ("Write", acls.TOPIC, topic), ("Read", acls.TOPIC, topic), ("Read", acls.GROUP, "*")
            )
        ]
        for result in self.call("CreateAcls", 3, {"Creations": creations})["Results"]:
            check_code(result)
        filters = ("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType")
        everything = dict.fromkeys(filters, acls.ANY)
        everything |= dict.fromkeys(("ResourceNameFilter", "PrincipalFilter", "HostFilter"))

        def are_applied() -> None:
            for node_id in NODE_IDS:
                resources = self.call("DescribeAcls", 3, everything, node_id)["Resources"]
                count = sum(len(each["Acls"]) for each in resources)
                check_equal(count, len(creations), f"ACLs on node {node_id}")

        eventually(are_applied)


class JksNodes(SecuredNodes):
    """Set up as in Kafka's documentation: JKS stores, and a JAAS file that KAFKA_OPTS names."""

    def __init__(self, arguments: argparse.Namespace, network: Loopback) -> None:
        super().__init__(arguments, network)
        self.trust_store = self.authority.trust_store("JKS")
        users = "".join(
            f'\n    user_{user}="{password(user)}"' for user in (NODE, ADMIN, "franz-go")
        )
        jaas = self.directory / "kafka_server_jaas.conf"
        jaas.write_text(
            "KafkaServer {\n"
            f"    {settings.PACKAGE}.{settings.MODULES[PLAIN]} required\n"
            f'    username="{NODE}"\n    password="{password(NODE)}"{users};\n\n'
            f"    {settings.PACKAGE}.{settings.MODULES[SCRAM_512]} required;\n"
            "};\n"
        )
        os.environ["KAFKA_OPTS"] = f"-Djava.security.auth.login.config={jaas}"
        self.java_options.append(os.environ["KAFKA_OPTS"])

    def create_stores(self, node: Node) -> settings.Properties:
        path = self.authority.jks_key_store(f"{NODE}-{node.id}", node.address.partition(":")[0])
        return {
            "ssl.keystore.location": str(path),
            "ssl.keystore.password": STORE_PASSWORD,
            "ssl.key.password": KEY_PASSWORD,
        }

    def authentication(self) -> settings.Properties:
        return {
            "ssl.truststore.location": str(self.trust_store),
            "ssl.truststore.password": STORE_PASSWORD,
            "sasl.enabled.mechanisms": ",".join(CLIENT_MECHANISMS.values()),
            "sasl.mechanism.inter.broker.protocol": PLAIN,
            "sasl.mechanism.controller.protocol": PLAIN,
            **of_listener("CONTROLLER", {"ssl.client.auth": "required"}),
        }
