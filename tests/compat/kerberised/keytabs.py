"""Keytabs as administrators make them, and keytabs that are outdated or gone."""

import os
import re
import shutil
import struct
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from driver import process
from driver.records import Mismatch, check, check_equal
from kerberised import gss
from kerberised.cluster import ADMIN, SERVICE, Cluster, keytab_entry
from kerberised.kdc import LOCKOUT_COUNT, REALM
from kerberised.logins import running_monitor
from kerberised.site import ALICE, Site
from secure.settings import of_listener

AES = "aes256-cts-hmac-sha1-96"
# A client that backed off as for other failures would lock the account within this time.
LOCKOUT_TIME_S = 4 * LOCKOUT_COUNT


def write_keytab(path: Path, entries: Iterable[tuple[str, int, str]]) -> Path:
    """Writes MIT's format. Each entry has a name, a version and an AES-256 key in hexadecimal."""

    def counted(content: bytes) -> bytes:
        return struct.pack(">H", len(content)) + content

    content = b"\5\2"
    for principal, version, key in entries:
        components = principal.split("/")
        names = b"".join(counted(it.encode()) for it in (REALM, *components))
        entry = struct.pack(">H", len(components)) + names + struct.pack(">IIBH", 1, 0, version, 18)
        content += b"\0\0" + counted(entry + counted(bytes.fromhex(key)))
    path.write_bytes(content)
    return path


def install(source: Path, keytab: Path) -> None:
    """Replaces a keytab in one step, with a new date."""
    os.rename(shutil.copy(source, keytab.with_suffix(".new")), keytab)


@contextmanager
def replaced(keytab: Path, other: Path | None) -> Iterator[None]:
    """Puts another keytab, or none, in the place of one."""
    saved = Path(shutil.copy(keytab, keytab.with_suffix(".saved")))
    if other:
        install(other, keytab)
    else:
        keytab.unlink()
    try:
        yield
    finally:
        install(saved, keytab)


def key_version(site: Site) -> None:
    """The right key works under any version number, also if another principal has it too."""
    keytab = site.kdc.keytab(SERVICE)
    listed = process.run(["klist", "-kKe", keytab]).decode()
    *_, key = re.findall(rf"{SERVICE}@{REALM} \({AES}\) +\(0x(\w+)\)", listed)
    entries = [(name, 99, key) for name in ("kafka/alias", SERVICE, "host/alias")]
    with replaced(keytab, write_keytab(site.directory / "typed.keytab", entries)):
        for node in site.cluster.nodes:
            with site.connect(ALICE, node.address) as connection:
                connection.call("Metadata", 4, {"Topics": []})


def missing_keytab(site: Site) -> None:
    """A node of Ringlog that cannot read its keytab sends no error, so that clients retry."""
    if site.is_kafka:
        return
    token = site.context(ALICE).first
    with replaced(site.kdc.keytab(SERVICE), None), gss.Connection(site.address) as connection:
        try:
            connection.send(token)
        except gss.Rejected as rejection:
            check_equal(str(rejection), "closed", "the response")
        else:
            raise Mismatch("the broker accepted a ticket without a keytab")
    site.expect_audit("cannot read its keytab")
    with site.connect(ALICE) as connection:
        connection.call("Metadata", 4, {"Topics": []})


def expect_no_retries(site: Site, principal: str, keytab: Path, process_count: int) -> None:
    """Checks that each process sends the keytab's wrong key at most once."""
    site.kdc.wait_for_wrong_key(principal)
    end = time.monotonic() + LOCKOUT_TIME_S
    while time.monotonic() < end:
        count = site.kdc.wrong_key_count(principal)
        check(count <= process_count, f"the KDC has got {count} wrong keys")
        # Writing the same keys again is no change. The pause only limits the load.
        install(keytab, keytab)
        time.sleep(1)


def wrong_key(site: Site) -> None:
    """The monitor's wrong key does not lock its account, and it uses the corrected keytab."""
    principal = "outdated"
    keytab = site.kdc.add(principal)
    site.kdc.enable_lockout(principal)
    topic = site.create_topic("after-wrong-key", ADMIN, principal)
    site.tools.run(f"kafka-acls --add --allow-principal User:{principal} --operation All --cluster")
    own = write_keytab(site.directory / "wrong.keytab", [(principal, 1, "07" * 32)])
    login = site.file(site.keytab_login(principal, own))
    command = [site.programs / "ringlog-monitor", "-b", site.address, "--command-config", login]
    with running_monitor(site, command, "wrong-key") as wait_for_topic:
        expect_no_retries(site, principal, own, process_count=1)
        install(keytab, own)
        wait_for_topic(topic)


def wrong_key_of_nodes(site: Site) -> None:
    """Two nodes with a wrong key do not lock their account. Kafka's exit, and Ringlog's wait."""
    principal = "outdated-node"
    keytab = site.kdc.add(principal)
    site.kdc.enable_lockout(principal)
    own = write_keytab(site.directory / "wrong-node.keytab", [(principal, 1, "07" * 32)])
    cluster = Cluster(site.cluster.binary, site.directory / principal, site.kdc, site.authority, 2)
    entry = {"gssapi.sasl.jaas.config": keytab_entry(own, principal)}
    cluster.overrides = of_listener("CONTROLLER", entry)
    with closing(cluster):
        for node in cluster.nodes:
            cluster.launch(node)
        expect_no_retries(site, principal, own, process_count=2)
    process.run(["kinit", "-kt", keytab, "-c", site.directory / "unlocked.cache", principal])


ALL = (key_version, missing_keytab, wrong_key, wrong_key_of_nodes)
