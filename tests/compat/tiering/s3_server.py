"""A real S3 server, as one process that listens on loopback and checks signatures.

Needs only the standard library.
"""

import hashlib
import hmac
import http.client
import secrets
import signal
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self
from urllib.parse import quote
from xml.etree import ElementTree

COMPAT = Path(__file__).resolve().parents[1]
HOST = "127.0.0.1"
BUCKET = "ringlog"
REGION = "us-east-1"
START_TIMEOUT_S = 180
REQUEST_TIMEOUT_S = 30
PAGE_COUNT_MAX = 10_000
# Below the kernel's ephemeral range, and above the ports that driver/broker.py chooses.
PORTS = range(19_000, 22_000)


class RequestFailed(Exception):
    """The server responded with an error status."""


def install(name: str) -> Path:
    """Installs a server unless it is there, and returns the directory of its programs."""
    subprocess.run([COMPAT / "install", name], check=True, stdout=subprocess.DEVNULL)
    return COMPAT.parents[1] / "target" / "compat" / name / "bin"


def free_ports(count: int) -> list[int]:
    ports: set[int] = set()
    for _ in range(100 * count):
        with socket.socket() as probe, suppress(OSError):
            probe.bind((HOST, secrets.choice(PORTS)))
            ports.add(probe.getsockname()[1])
        if len(ports) == count:
            return list(ports)
    raise RuntimeError(f"fewer than {count} unused ports on {HOST}")


class S3Server(ABC):
    """A server with one bucket. Its directory, ports and credentials survive its process."""

    def __init__(self, name: str, directory: Path, port: int) -> None:
        self.name = name
        self.programs = install(name)
        self.directory = directory.absolute()
        self.log = self.directory / f"{name}.log"
        # The user's credentials and proxies must not apply.
        self.environment = {"HOME": str(self.directory)}
        self.address = f"{HOST}:{port}"
        self.endpoint = f"http://{self.address}"
        self.access_key_id = f"KEY{secrets.token_hex(8).upper()}"
        self.secret_access_key = secrets.token_hex(20)
        self.process: subprocess.Popen[bytes] | None = None
        (self.directory / "data").mkdir(parents=True)

    @abstractmethod
    def command(self) -> list[str]:
        """Returns the command that serves `data` in the current directory."""

    @contextmanager
    def running(self) -> Iterator[Self]:
        try:
            self.start()
            yield self
        finally:
            self.kill()

    def broker_settings(self, prefix: str) -> dict[str, str]:
        """Returns the settings with which a broker stores segments under `prefix`."""
        return {
            "remote.log.storage.system.enable": "true",
            "remote.log.storage.url": f"s3://{BUCKET}/{prefix}",
            "remote.log.storage.s3.endpoint": self.endpoint,
            "remote.log.storage.s3.region": REGION,
            "remote.log.storage.s3.access.key.id": self.access_key_id,
            "remote.log.storage.s3.secret.access.key": self.secret_access_key,
        }

    def start(self) -> None:
        """Starts the server, and waits until it stores an object and returns it."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), cwd=self.directory, env=self.environment,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )
        deadline = time.monotonic() + START_TIMEOUT_S
        while not self.is_ready():
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                tail = self.log.read_text(errors="replace")[-3000:]
                raise RuntimeError(f"{self.name} did not start:\n{tail}")
            time.sleep(0.2)
        self.check_guards()

    def is_ready(self) -> bool:
        content = secrets.token_bytes(4096)
        try:
            # This fails if the bucket exists.
            with suppress(RequestFailed):
                self.request("PUT")
            # Once it has a volume, SeaweedFS blocks writes until about 20 s after its startup.
            for _ in range(2):
                self.request("PUT", "probe", body=content)
            return self.request("GET", "probe") == content
        except (OSError, http.client.HTTPException, RequestFailed):
            return False

    def check_guards(self) -> None:
        """Checks that the server listens only on loopback, and rejects a wrong signature."""
        assert self.process
        sockets = subprocess.check_output(["ss", "-Hlntup"], text=True).splitlines()
        own = {line.split()[4] for line in sockets if f"pid={self.process.pid}," in line}
        if self.address not in own or not all(it.startswith((f"{HOST}:", "[::1]:")) for it in own):
            raise RuntimeError(f"{self.name} must listen only on loopback, but listens on {own}")
        try:
            self.request("GET", "probe", secret="wrong")
        except RequestFailed as failure:
            if "SignatureDoesNotMatch" in str(failure):
                return
            raise
        raise RuntimeError(f"{self.name} accepted a wrong signature")

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    @contextmanager
    def killed(self) -> Iterator[None]:
        """An outage in which connections are refused."""
        self.kill()
        yield
        self.start()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """An outage in which requests get no response."""
        assert self.process
        self.process.send_signal(signal.SIGSTOP)
        yield
        self.process.send_signal(signal.SIGCONT)

    def signed_headers(
        self, method: str, path: str, query: str, secret: str | None = None, service: str = "s3",
        payload: str = "UNSIGNED-PAYLOAD",
    ) -> dict[str, str]:
        """Returns the headers of AWS Signature Version 4, for an encoded path and query."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self.address, "x-amz-content-sha256": payload, "x-amz-date": now}
        names = ";".join(headers)
        lines = [f"{name}:{value}" for name, value in headers.items()]
        canonical = "\n".join([method, path, query, *lines, "", names, payload])
        scope = [now[:8], REGION, service, "aws4_request"]
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        signature = f"AWS4{secret or self.secret_access_key}".encode()
        for part in (*scope, "\n".join(["AWS4-HMAC-SHA256", now, "/".join(scope), digest])):
            signature = hmac.digest(signature, part.encode(), "sha256")
        authorization = (
            f"AWS4-HMAC-SHA256 Credential={self.access_key_id}/{'/'.join(scope)},"
            f"SignedHeaders={names},Signature={signature.hex()}"
        )
        return headers | {"authorization": authorization}

    def request(
        self, method: str, key: str = "", query: dict[str, str] | None = None, body: bytes = b"",
        secret: str | None = None,
    ) -> bytes:
        """Sends a request for an object, or without a key for the bucket. Returns the body."""
        path = quote(f"/{BUCKET}/{key}" if key else f"/{BUCKET}")
        pairs = sorted((query or {}).items())
        encoded = "&".join(f"{name}={quote(value, safe='')}" for name, value in pairs)
        headers = self.signed_headers(method, path, encoded, secret)
        return self.send(method, f"{path}?{encoded}" if encoded else path, headers, body)[1]

    def send(
        self, method: str, path: str, headers: dict[str, str], body: bytes = b""
    ) -> tuple[http.client.HTTPMessage, bytes]:
        """Returns the headers and the body of a successful response."""
        connection = http.client.HTTPConnection(self.address, timeout=REQUEST_TIMEOUT_S)
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status >= 300:
            raise RequestFailed(f"{method} {path}: status {response.status}: {content[:500]!r}")
        return response.headers, content

    def objects(self, prefix: str) -> dict[str, int]:
        """Returns the size of each object whose key starts with `prefix`."""
        sizes = {}
        query = {"list-type": "2", "prefix": prefix}
        for _ in range(PAGE_COUNT_MAX):
            page = ElementTree.fromstring(self.request("GET", query=query))
            for each in page.findall("{*}Contents"):
                sizes[each.findtext("{*}Key", "")] = int(each.findtext("{*}Size", ""))
            if page.findtext("{*}IsTruncated") != "true":
                return sizes
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")
        raise RuntimeError(f"the listing of {prefix} has more than {PAGE_COUNT_MAX} pages")
