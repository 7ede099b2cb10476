"""Logins that succeed, and the principals that they give."""

import json
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from driver import process
from driver.broker import free_port
from driver.cluster import eventually
from driver.records import check, check_equal
from kerberised import gss
from kerberised.cluster import ADMIN, SERVICE, keytab_entry
from kerberised.site import ALICE, PLAINTEXT, Site

TOPIC_AUTHORIZATION_FAILED = 29


def clients(site: Site) -> None:
    """Java, librdkafka and Ringlog's client write and read, with and without TLS."""
    topic = site.create_topic("clients", ALICE)
    secure = site.cluster.nodes[0].at("SECURE")
    java, librdkafka = site.keytab_login(ALICE), site.librdkafka_login(ALICE)
    writers = (
        site.java("ConsoleProducer", f"--topic {topic}", java, site.address),
        site.java("ConsoleProducer", f"--topic {topic}", java | site.java_tls(), secure),
        site.kcat(f"-P -t {topic}", librdkafka),
        site.kcat(f"-P -t {topic}", librdkafka | site.librdkafka_tls(), secure),
        site.ringlog(f"produce -t {topic}", java),
        site.ringlog(f"produce -t {topic}", librdkafka | site.librdkafka_tls(), secure),
    )
    for number, writer in enumerate(writers):
        process.run(writer, f"{number}\n".encode())
    site.tools.run("kafka-acls --add --allow-principal User:alice --operation Read --group alice")
    reading = f"--topic {topic} --group alice --from-beginning --max-messages {len(writers)}"
    cache = site.kdc.kinit(ALICE, "reader")
    consume = site.ringlog(f"consume -t {topic} -o beginning -e", PLAINTEXT)
    readers = (
        ["env", f"KRB5CCNAME={cache}", *consume],
        site.kcat(f"-C -t {topic} -e", librdkafka),
        site.java("consumer.ConsoleConsumer", reading, java, site.address),
    )
    for reader in readers:
        numbers = sorted(int(line) for line in process.run(reader).splitlines() if line.isdigit())
        check_equal(numbers, list(range(len(writers))), f"records read by {reader[:4]}")


def tools(site: Site) -> None:
    """Kafka's tools reach brokers and controllers, and Ringlog's read the same JAAS file."""
    site.tools.expect("kafka-metadata-quorum describe --status", "LeaderId")
    controller = site.cluster.nodes[0].at("CONTROLLER")
    options = f"--bootstrap-controller {controller} --command-config {site.tools.properties}"
    site.tools.expect(f"kafka-metadata-quorum {options} describe --status", "LeaderId")
    topic = site.create_topic("tools")
    jaas = site.directory / "client_jaas.conf"
    jaas.write_text(f"KafkaClient {{ {keytab_entry(site.kdc.keytab(ADMIN), ADMIN)} }};")
    options = f"-Djava.security.auth.login.config={jaas}"
    options += f" -Djava.security.krb5.conf={site.kdc.configuration}"
    environment = ["env", "-u", "KRB5_CONFIG", f"KAFKA_OPTS={options}"]
    listed = process.run([*environment, *site.ringlog("topic list", PLAINTEXT)])
    check(topic in listed.decode(), f"ringlog lists {listed!r}")
    connection = ["-b", site.cluster.servers, "--command-config", site.file(PLAINTEXT)]
    process.run([
        *environment, site.programs / "bench", "produce", *connection, "--records", 1000,
        "--warmup-seconds", 0, "--raw-seconds", 0, "--no-profile", "--verify",
    ])
    command = [*environment, site.programs / "ringlog-monitor", *connection]
    with running_monitor(site, command, "monitor") as wait_for_topic:
        wait_for_topic(topic)


@contextmanager
def running_monitor(
    site: Site, command: list[object], name: str
) -> Iterator[Callable[[str], None]]:
    """Gives a function that waits until the monitor shows a topic."""
    address = f"127.0.0.1:{free_port()}"
    database = f"sqlite:{site.directory}/{name}.db"
    password = "a-long-enough-password"
    command = [
        "env", f"RINGLOG_MONITOR_ADMIN_PASSWORD={password}", *command, "--listen", address,
        "--database", database,
    ]

    def get(path: str, form: bytes | None = None, **headers: str) -> dict[str, object]:
        request = urllib.request.Request(f"http://{address}/api/{path}", form, headers)
        with urllib.request.urlopen(request, timeout=process.TIMEOUT_S) as page:
            return json.load(page)

    def shows_topic(topic: str) -> None:
        try:
            token = get("login", f"name=admin&password={password}".encode())["token"]
            topics = json.dumps(get("clusters/default/topics", Authorization=f"Bearer {token}"))
        except OSError as failure:
            raise ConnectionError(failure) from failure
        check(f'"{topic}"' in topics, f"the monitor shows {topics}")

    with (site.directory / f"{name}.log").open("wb") as log:
        monitor = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)
    try:
        yield lambda topic: eventually(lambda: shows_topic(topic))
    finally:
        monitor.kill()
        monitor.wait()


def topic_error(connection: gss.Connection, topic: str) -> int:
    return connection.call("Metadata", 4, {"Topics": [{"Name": topic}]})["Topics"][0]["ErrorCode"]


def principals(site: Site) -> None:
    """Each principal gets the ACLs of the name that the rules give it, and no others."""
    users = {ALICE: ALICE, "web/a.example": "web", "job/b.c.example": "JOB-B_C_EXAMPLE"}
    topics = {user: site.create_topic(f"of-{user}", user) for user in users.values()}
    for principal, own in users.items():
        if principal != ALICE:
            site.kdc.add(principal)
        with site.connect(principal) as connection:
            for user, topic in topics.items():
                wanted = 0 if user == own else TOPIC_AUTHORIZATION_FAILED
                check_equal(topic_error(connection, topic), wanted, f"{principal} on {topic}")
    # The authorization ID does not change the principal.
    with gss.Connection(site.address) as connection:
        connection.log_in(site.context(ALICE), gss.NO_LAYER + ADMIN.encode())
        check_equal(topic_error(connection, topics["web"]), TOPIC_AUTHORIZATION_FAILED, "as admin")


def exchanges(site: Site) -> None:
    """Both versions of the handshake work, with and without mutual authentication."""
    topic = site.create_topic("exchanges", ALICE)
    for version in (0, 1):
        for flags in (gss.INTEGRITY, gss.INTEGRITY | gss.MUTUAL):
            with gss.Connection(site.address, version) as connection:
                connection.log_in(site.context(ALICE, flags))
                check_equal(topic_error(connection, topic), 0, f"version {version}, flags {flags}")


def canonical_host(site: Site) -> None:
    """Ringlog's client asks for the canonical name of an address that the KDC does not know."""
    address = site.address.replace("localhost", "127.0.0.1")
    for value in ("true", "fallback"):
        configuration = site.kdc.client_configuration(f"{value}.conf", site.kdc.port, value)
        before = site.kdc.issued_count("TGS_REQ", ALICE, SERVICE)
        command = site.ringlog("topic list", site.keytab_login(ALICE), address)
        process.run(["env", f"KRB5_CONFIG={configuration}", *command])
        check(site.kdc.issued_count("TGS_REQ", ALICE, SERVICE) > before, "no ticket was issued")


def canonical_bootstrap(site: Site) -> None:
    """With `client.dns.lookup`, Kerberos and TLS verify the name of a bootstrap address."""
    address = site.cluster.nodes[0].at("SECURE").replace("localhost", "127.0.0.1")
    login = site.keytab_login(ALICE) | site.java_tls()
    login["client.dns.lookup"] = "resolve_canonical_bootstrap_servers_only"
    process.run(site.java("TopicCommand", "--list", login, address))
    process.run(site.ringlog("topic list", login, address))


ALL = (clients, tools, principals, exchanges, canonical_host, canonical_bootstrap)
