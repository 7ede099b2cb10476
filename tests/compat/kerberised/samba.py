"""Samba's Active Directory domain controller, in place of MIT's KDC. It needs root."""

import os
import re
import secrets
import signal
import subprocess
from pathlib import Path

from driver import process
from driver.cluster import eventually
from kerberised.kdc import LOCKOUT_COUNT, REALM, Realm

# Values of msDS-SupportedEncryptionTypes.
RC4, AES = 4, 24
PROVISION_TIMEOUT_S = 600


def account_of(principal: str) -> str:
    return principal.split("/")[0]


class DomainController(Realm):
    """Runs only the domain's KDC. Each principal is a user account."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.settings = directory / "etc" / "smb.conf"
        options = {
            "netbios name": "DC", "interfaces": "127.0.0.1", "bind interfaces only": "yes",
            "pid directory": directory, "ncalrpc dir": directory / "rpc", "log file": self.log,
        }
        process.run([
            "samba-tool", "domain", "provision", "-s", "/dev/null", f"--targetdir={directory}",
            f"--realm={REALM}", "--domain=RINGLOG", "--server-role=dc", "--dns-backend=NONE",
            "--host-name=dc", "--host-ip=127.0.0.1",
            *(f"--option={key}={value}" for key, value in options.items()),
        ], timeout=PROVISION_TIMEOUT_S)
        options = {"server services": "kdc", "krb5 port": self.port, "kpasswd port": 0}
        command = ["samba", "--foreground", "--model=single", "-s", self.settings]
        command += [f"--option={key}={value}" for key, value in options.items()]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
        eventually(self.connect)

    def tool(self, *words: object) -> str:
        return process.run(["samba-tool", *words, "-s", self.settings]).decode()

    def attribute(self, principal: str, name: str) -> str:
        shown = self.tool("user", "show", account_of(principal))
        return re.search(rf"^{name}: (.*)", shown, re.MULTILINE)[1]

    def set(self, principal: str, **attributes: object) -> None:
        changes = (f"replace: {key}\n{key}: {value}\n-\n" for key, value in attributes.items())
        change = f"dn: {self.attribute(principal, 'dn')}\nchangetype: modify\n{''.join(changes)}"
        process.run(["ldbmodify", "-H", self.directory / "private" / "sam.ldb"], change.encode())

    def set_encryption(self, principal: str, types: int) -> None:
        self.set(principal, **{"msDS-SupportedEncryptionTypes": types})

    def add(self, principal: str) -> Path:
        """Creates an account and returns its keytab. A service gets the names that ktpass sets."""
        self.tool("user", "create", account_of(principal), f"Aa1-{secrets.token_hex()}")
        if "/" in principal:
            name = f"{principal}@{REALM}"
            self.set(principal, servicePrincipalName=principal, userPrincipalName=name)
            self.set_encryption(principal, RC4 | AES)
        self.tool("domain", "exportkeytab", self.keytab(principal), f"--principal={principal}")
        return self.keytab(principal)

    def enable_lockout(self, principal: str) -> None:
        """It applies to the whole domain."""
        threshold = f"--account-lockout-threshold={LOCKOUT_COUNT}"
        self.tool("domain", "passwordsettings", "set", threshold)

    def wrong_key_count(self, principal: str) -> int:
        return int(self.attribute(principal, "badPwdCount"))

    def close(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
