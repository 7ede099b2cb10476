"""Clients, nodes and a mirror that outlive their tickets and keys."""

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing

from driver import process
from driver.cluster import eventually
from driver.records import check, check_equal
from kerberised.cluster import ADMIN, SERVICE
from kerberised.kdc import CLOCK_SKEW_S, REALM, TICKET_LIFETIME_S
from kerberised.site import ALICE, Site

# kcat sends nothing until it has read 1 KiB.
PADDING = "." * 1100
DELIVERY_TIMEOUT_S = 120


class Writers:
    """Producers that run for a whole scenario, each as a principal of its own."""

    def __init__(self, site: Site, topic: str, stack: ExitStack) -> None:
        self.site, self.topic = site, topic
        self.count = 0
        names = [f"{topic}-{each}" for each in ("java", "librdkafka", "keytab", "cache")]
        java, librdkafka, keytab, self.cached = names
        for name in names:
            site.kdc.add(name)
        site.create_topic(topic, *names)
        cache = site.kdc.kinit(self.cached, self.cached, "-r", "1h")
        patient = f"--topic {topic} --message-send-max-retries 1000 --request-timeout-ms 30000"
        idempotent = {"enable.idempotence": "true"}
        commands = (
            site.java("ConsoleProducer", patient, site.keytab_login(java), site.cluster.servers),
            site.kcat(f"-P -t {topic}", site.librdkafka_login(librdkafka) | idempotent),
            site.ringlog(f"produce -t {topic}", site.keytab_login(keytab)),
            site.ringlog(f"produce -t {topic}", site.cache_login(cache)),
        )
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for name, command in zip(names, commands, strict=True):
            with (site.directory / f"{name}.log").open("wb") as log:
                words = [str(word) for word in command]
                writer = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=log, stderr=log)
            stack.callback(writer.wait)
            stack.callback(writer.kill)
            self.processes[name] = writer

    def write(self) -> None:
        """Has each writer send two records, and waits until all but its last one can be read."""
        for name, writer in self.processes.items():
            check(writer.poll() is None, f"{name} has exited; see its log")
            for number in (self.count, self.count + 1):
                writer.stdin.write(f"{name} {number} {PADDING}\n".encode())
            writer.stdin.flush()
        self.count += 2
        eventually(lambda: self.check_records(self.count - 1), DELIVERY_TIMEOUT_S)

    def check_records(self, count: int) -> None:
        login = self.site.keytab_login(ADMIN)
        output = process.run(self.site.ringlog(f"consume -t {self.topic} -o beginning -e", login))
        records = [line.split() for line in output.decode().splitlines()]
        for name in self.processes:
            numbers = sorted(int(number) for writer, number, _ in records if writer == name)
            check_equal([it for it in numbers if it < count], list(range(count)), f"of {name}")

    def finish(self) -> None:
        for name, writer in self.processes.items():
            writer.stdin.close()
            check_equal(writer.wait(DELIVERY_TIMEOUT_S), 0, f"the exit code of {name}")
        self.check_records(self.count)


def repeat_until_tickets_expire(action: Callable[[], None]) -> None:
    """Repeats an action until brokers reject every ticket that exists now, and once more."""
    expiry = time.monotonic() + TICKET_LIFETIME_S + CLOCK_SKEW_S
    while time.monotonic() < expiry:
        action()
        # Only limits the load.
        time.sleep(2)
    action()


def rolling_restart(site: Site) -> None:
    """No record is lost or repeated while tickets expire and each node restarts."""
    with ExitStack() as stack:
        writers = Writers(site, "rolling", stack)
        writers.write()
        repeat_until_tickets_expire(writers.write)
        for node in site.cluster.nodes:
            site.cluster.restart(node)
            writers.write()
            site.wait_until_in_sync(writers.topic)
        writers.finish()
    renewal_count = site.kdc.issued_count("TGS_REQ", writers.cached, f"krbtgt/{REALM}")
    check(renewal_count > 0, "the ticket of the cache was not renewed")


def rotation(site: Site) -> None:
    """Running nodes and clients use the new keys in their keytabs, and reject a removed one."""
    with ExitStack() as stack:
        writers = Writers(site, "rotation", stack)
        writers.write()
        for principal in (SERVICE, "rotation-keytab"):
            site.kdc.rotate(principal)
        writers.write()
        repeat_until_tickets_expire(writers.write)
        site.kdc.admin("ktremove", "-k", site.kdc.keytab(SERVICE), SERVICE, "old")
        site.cluster.restart(site.cluster.nodes[0])
        site.wait_until_in_sync(writers.topic)
        writers.write()
        writers.finish()


def outage(site: Site) -> None:
    """Ringlog's client renews the ticket of a cache while it has no connection."""
    cluster = site.start_cluster("alone", site.cluster.binary, 1)
    (node,) = cluster.nodes
    admin = site.keytab_login(ADMIN)
    process.run(site.ringlog("topic create outage", admin, node.address))
    login = site.cache_login(site.kdc.kinit(ADMIN, "outage", "-r", "1h"))
    command = [str(word) for word in site.ringlog("produce -t outage", login, node.address)]
    reader = site.ringlog("consume -t outage -o beginning -e", admin, node.address)
    with closing(cluster), subprocess.Popen(command, stdin=subprocess.PIPE) as writer:
        writer.stdin.write(b"before\n")
        writer.stdin.flush()
        eventually(lambda: check_equal(process.run(reader), b"before\n", "the records"))
        cluster.close()
        repeat_until_tickets_expire(lambda: check(writer.poll() is None, "the writer has exited"))
        cluster.start()
        writer.communicate(b"after\n", 2 * DELIVERY_TIMEOUT_S)
        check_equal(writer.returncode, 0, "the writer's exit code")


def mirror(site: Site) -> None:
    """Ringlog copies from a Kerberised Kafka, also after the first tickets have expired."""
    if site.is_kafka:
        source = site.cluster
        target = site.start_cluster("target", site.programs / "ringlog", 1)
    else:
        source, target = site.start_cluster("source", None, 1), site.cluster
    admin = site.keytab_login(ADMIN)
    site.kdc.add("mirror/a.example")

    def run(line: str, servers: str, content: bytes = b"") -> bytes:
        return process.run(site.ringlog(line, admin, servers), content)

    run("topic create copied --partitions 1", source.servers)
    for resource in ("--topic copied", "--group *", "--cluster"):
        run(f"acl add --allow-principal User:mirror --operation All {resource}", source.servers)
    secure = source.nodes[0].at("SECURE")
    login = site.keytab_login("mirror/a.example") | site.java_tls() | {"bootstrap.servers": secure}
    options = f"--from {secure} --topics copied --source-config {site.file(login)}"
    run(f"mirror create old {options}", target.servers)
    written: list[bytes] = []

    def is_copied() -> None:
        try:
            copied = run("consume -t copied -o beginning -e", target.servers).split()
        except process.ClientFailed as failure:
            raise ConnectionError(failure) from failure
        check_equal(copied, written, "the copy")

    def copy_one() -> None:
        written.append(f"{ALICE}-{len(written)}".encode())
        run("produce -t copied", source.servers, written[-1])
        eventually(is_copied, DELIVERY_TIMEOUT_S)

    copy_one()
    repeat_until_tickets_expire(copy_one)
    source.restart(source.nodes[0])
    copy_one()


ALL = (rolling_restart, rotation, outage, mirror)
