"""MIT's KDC on loopback, with a realm in a directory of its own."""

import os
import socket
import subprocess
from abc import ABC, abstractmethod
from pathlib import Path

from driver import process
from driver.broker import free_port
from driver.cluster import eventually
from driver.records import check

REALM = "RINGLOG.TEST"
# Short enough that every client and node outlives several tickets.
TICKET_LIFETIME_S = 40
CLOCK_SKEW_S = 5
# The wrong keys after which an account with a lockout policy is locked.
LOCKOUT_COUNT = 3

CLIENT_CONFIGURATION = """
[libdefaults]
    default_realm = {realm}
    clockskew = {skew}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    dns_canonicalize_hostname = {canonicalizes}
    qualify_shortname = ""
    udp_preference_limit = 1
[realms]
    {realm} = {{
        kdc = 127.0.0.1:{port}
    }}
"""
KDC_CONFIGURATION = """
[kdcdefaults]
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
[realms]
    {realm} = {{
        database_name = {directory}/database
        key_stash_file = {directory}/stash
        max_life = {lifetime}s
        max_renewable_life = 1h
        default_principal_flags = +preauth
    }}
[logging]
    default = FILE:{directory}/kdc.log
"""


class Realm(ABC):
    """Sets this process's environment, so that all programs find the realm."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.port = free_port()
        self.log = directory / "kdc.log"
        self.configuration = self.client_configuration("krb5.conf", self.port)
        os.environ.update({
            "KRB5_CONFIG": str(self.configuration), "KRB5CCNAME": str(directory / "absent.cache"),
            # No node may need a file for its replay cache.
            "KRB5RCACHEDIR": str(directory / "absent"), "PATH": f"{os.environ['PATH']}:/usr/sbin",
        })

    def connect(self) -> None:
        socket.create_connection(("127.0.0.1", self.port)).close()

    def client_configuration(self, name: str, port: int, canonicalizes: str = "false") -> Path:
        path = self.directory / name
        path.write_text(CLIENT_CONFIGURATION.format(
            realm=REALM, port=port, skew=CLOCK_SKEW_S, canonicalizes=canonicalizes
        ))
        return path

    def keytab(self, principal: str) -> Path:
        return self.directory / f"{principal.replace('/', '_')}.keytab"

    def kinit(self, principal: str, name: str, *options: str) -> Path:
        """Returns a new ticket cache."""
        cache = self.directory / f"{name}.cache"
        process.run(["kinit", "-kt", self.keytab(principal), "-c", cache, *options, principal])
        return cache

    @abstractmethod
    def wrong_key_count(self, principal: str) -> int: ...

    def wait_for_wrong_key(self, principal: str) -> None:
        eventually(lambda: check(self.wrong_key_count(principal) > 0, "no login has failed"))


class Kdc(Realm):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        profile = directory / "kdc.conf"
        profile.write_text(KDC_CONFIGURATION.format(
            realm=REALM, port=self.port, directory=directory, lifetime=TICKET_LIFETIME_S
        ))
        os.environ["KRB5_KDC_PROFILE"] = str(profile)
        process.run(["kdb5_util", "create", "-s", "-r", REALM, "-P", "master-secret"])
        self.process = subprocess.Popen(["krb5kdc", "-n"], stderr=subprocess.DEVNULL)
        eventually(self.connect)

    def admin(self, *words: object) -> None:
        process.run(["kadmin.local", *words])

    def add(self, principal: str) -> Path:
        """Creates a principal and returns its keytab."""
        self.admin("addprinc", "-randkey", principal)
        self.rotate(principal)
        return self.keytab(principal)

    def rotate(self, principal: str, keytab: Path | None = None) -> None:
        """Gives a principal new keys, and adds them to its keytab or to another one."""
        self.admin("ktadd", "-k", keytab or self.keytab(principal), principal)

    def enable_lockout(self, principal: str) -> None:
        self.admin("addpol", "-maxfailure", LOCKOUT_COUNT, principal)
        self.admin("modprinc", "-policy", principal, principal)

    def wrong_key_count(self, principal: str) -> int:
        return self.log.read_text().count(f"PREAUTH_FAILED: {principal}@{REALM}")

    def issued_count(self, request: str, client: str, service: str) -> int:
        """Counts the tickets in the log. `request` is AS_REQ or TGS_REQ."""
        words = (request, "ISSUE", f" {client}@{REALM} for {service}@{REALM}")
        lines = self.log.read_text().splitlines()
        return sum(all(word in line for word in words) for line in lines)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
