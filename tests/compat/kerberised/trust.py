"""Users of other realms, whose krb5.conf does not say which realm the broker's host is in."""

import socket
import subprocess
from pathlib import Path

from driver import process
from driver.broker import free_port
from driver.cluster import eventually
from kerberised.cluster import HOST, USER_REALM_SUFFIX
from kerberised.kdc import KDC_CONFIGURATION, REALM, TICKET_LIFETIME_S
from kerberised.site import Site

# Java does not mark its request as one for a host.
REFERRALS = f"""
[kdcdefaults]
    host_based_services = kafka
[domain_realm]
    {HOST} = {REALM}
"""


class TrustedRealm:
    """A KDC with the user `ben`, which the brokers' realm trusts."""

    def __init__(self, site: Site, name: str, refers: bool) -> None:
        self.site, self.realm = site, name + USER_REALM_SUFFIX
        self.user = f"ben@{self.realm}"
        self.directory = site.directory / name
        self.directory.mkdir()
        self.keytab, self.port = self.directory / "ben.keytab", free_port()
        profile = self.directory / "kdc.conf"
        profile.write_text(KDC_CONFIGURATION.format(
            realm=self.realm, port=self.port, directory=self.directory, lifetime=TICKET_LIFETIME_S
        ) + (REFERRALS if refers else ""))
        own = ["env", f"KRB5_KDC_PROFILE={profile}", f"KRB5_CONFIG={self.configure(self.realm)}"]
        process.run([*own, "kdb5_util", "create", "-s", "-P", "master-secret"])
        trust = ["addprinc", "-pw", "trust-secret", f"krbtgt/{REALM}@{self.realm}"]
        site.kdc.admin(*trust)
        for words in (trust, ["addprinc", "-randkey", "ben"], ["ktadd", "-k", self.keytab, "ben"]):
            process.run([*own, "kadmin.local", *words])
        kdc = subprocess.Popen([*own, "krb5kdc", "-n"], stderr=subprocess.DEVNULL)
        site.stack.callback(kdc.wait)
        site.stack.callback(kdc.kill)
        eventually(lambda: socket.create_connection(("127.0.0.1", self.port)).close())

    def configure(self, default_realm: str) -> Path:
        """Returns a krb5.conf with both realms."""
        text = self.site.kdc.configuration.read_text()
        text = text.replace(f"default_realm = {REALM}", f"default_realm = {default_realm}")
        path = self.directory / f"{default_realm}.conf"
        path.write_text(f"{text}    {self.realm} = {{\n kdc = 127.0.0.1:{self.port}\n }}\n")
        return path

    def log_in_with_java_and_ringlog(self, configuration: Path) -> None:
        site, login = self.site, self.site.keytab_login(self.user, self.keytab)
        process.run(site.java("TopicCommand", "--list", login, site.address, configuration))
        process.run(["env", f"KRB5_CONFIG={configuration}", *site.ringlog("topic list", login)])


def referral(site: Site) -> None:
    """Clients follow their KDC's referral to the broker's realm."""
    realm = TrustedRealm(site, "REFERRING", refers=True)
    configuration = realm.configure(realm.realm)
    login = site.librdkafka_login(realm.user) | {"sasl.kerberos.keytab": str(realm.keytab)}
    process.run(["env", f"KRB5_CONFIG={configuration}", *site.kcat("-L -m 30", login)])
    realm.log_in_with_java_and_ringlog(configuration)


def default_realm(site: Site) -> None:
    """Without a referral, Ringlog's client looks for the broker in the default realm, like Java."""
    realm = TrustedRealm(site, "SILENT", refers=False)
    realm.log_in_with_java_and_ringlog(realm.configure(REALM))


ALL = (referral, default_realm)
