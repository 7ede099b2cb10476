"""Certificates from openssl, and PKCS#12 and JKS stores from keytool."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from driver import process

STORE_PASSWORD, KEY_PASSWORD = "store-secret", "key-secret"
KEYS = {"rsa": ("rsa:2048",), "ec": ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")}
VALID = ("-startdate", "20200101000000Z", "-days", "2")
EXPIRED = ("-startdate", "20200101000000Z", "-enddate", "20200102000000Z")
CONFIGURATION = """
[ca]
default_ca = own
[own]
database = {directory}/index
serial = {directory}/serial
new_certs_dir = {directory}
default_md = sha256
unique_subject = no
copy_extensions = copy
policy = names
[names]
organizationName = supplied
commonName = supplied
"""


@dataclass(frozen=True)
class Identity:
    """PEM files: a certificate, its PKCS#8 key, and both in one file as Kafka reads them."""

    certificate: Path
    key: Path
    both: Path


class Authority:
    """A certificate authority. All have the same name, so only the signature distinguishes them,
    and a client sends a foreign certificate to a broker that names the authorities it trusts."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.certificate = directory / "ca.crt"
        self.key = directory / "ca.key"
        self.configuration = directory / "ca.conf"
        self.configuration.write_text(CONFIGURATION.format(directory=directory))
        (directory / "index").touch()
        process.run([
            "openssl", "req", "-x509", "-newkey", *KEYS["ec"], "-nodes", "-days", 2,
            "-subj", "/CN=Test authority", "-addext", "keyUsage=critical,keyCertSign",
            "-keyout", self.key, "-out", self.certificate,
        ])

    def issue(
        self, name: str, addresses: Iterable[str] = (), key: str = "ec", expired: bool = False
    ) -> Identity:
        """Issues a certificate for `CN=name,O=Ringlog` that is valid for these addresses."""
        stem = self.directory / (f"{name}-expired" if expired else name)
        identity = Identity(*(stem.with_suffix(each) for each in (".crt", ".key", ".pem")))
        request = stem.with_suffix(".csr")
        hosts = (f"DNS:{each}" if each[0].isalpha() else f"IP:{each}" for each in addresses)
        names = ",".join([f"DNS:{name}.invalid", *hosts])
        process.run([
            "openssl", "req", "-newkey", *KEYS[key], "-nodes", "-subj", f"/O=Ringlog/CN={name}",
            "-addext", f"subjectAltName={names}", "-keyout", identity.key, "-out", request,
        ])
        self.sign(request, identity.certificate, expired)
        identity.both.write_text(identity.key.read_text() + identity.certificate.read_text())
        return identity

    def sign(self, request: Path, certificate: Path, expired: bool = False) -> None:
        process.run([
            "openssl", "ca", "-batch", "-notext", "-rand_serial", "-config", self.configuration,
            "-cert", self.certificate, "-keyfile", self.key, *(EXPIRED if expired else VALID),
            "-in", request, "-out", certificate,
        ])

    def jks_key_store(self, name: str, address: str) -> Path:
        """Makes a store by the steps in Kafka's documentation. Its key has its own password."""
        store, request, signed = (self.directory / f"{name}.{end}" for end in ("jks", "csr", "crt"))
        of_store = ("-keystore", store, "-storetype", "JKS", "-storepass", STORE_PASSWORD)
        of_key = (*of_store, "-alias", "localhost", "-keypass", KEY_PASSWORD)
        keytool("-genkeypair", *of_key, "-keyalg", "RSA", "-dname", f"CN={name},O=Ringlog")
        keytool("-certreq", *of_key, "-ext", f"SAN=IP:{address}", "-file", request)
        self.sign(request, signed)
        keytool("-importcert", *of_store, "-alias", "CARoot", "-file", self.certificate)
        keytool("-importcert", *of_key, "-file", signed)
        return store

    def key_store(self, identity: Identity) -> Path:
        """Returns a store with the identity's key and certificate chain."""
        exported, store = (identity.key.with_suffix(each) for each in (".pfx", ".p12"))
        process.run([
            "openssl", "pkcs12", "-export", "-in", identity.both, "-certfile", self.certificate,
            "-passout", f"pass:{STORE_PASSWORD}", "-out", exported,
        ])
        keytool(
            "-importkeystore", "-srckeystore", exported, "-srcstorepass", STORE_PASSWORD,
            "-destkeystore", store, "-deststoretype", "PKCS12", "-deststorepass", STORE_PASSWORD,
        )
        return store

    def trust_store(self, kind: str = "PKCS12") -> Path:
        store = self.directory / f"ca.{kind.lower()}"
        keytool(
            "-importcert", "-file", self.certificate, "-keystore", store, "-storetype", kind,
            "-storepass", STORE_PASSWORD,
        )
        return store


def keytool(*arguments: object) -> None:
    process.run(
        ["keytool", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", *arguments, "-noprompt"]
    )
