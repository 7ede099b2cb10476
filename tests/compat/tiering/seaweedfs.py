"""SeaweedFS, a real S3 server, as one process that listens on loopback and checks signatures.

Needs only the standard library. As a program, it prints a broker's settings for a new server, and
serves until SIGTERM or Ctrl-C. Its arguments are additional options of `weed server`.
"""

import hashlib
import hmac
import http.client
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

COMPAT = Path(__file__).resolve().parents[1]
PROGRAM = COMPAT.parents[1] / "target" / "compat" / "seaweedfs" / "bin" / "weed"
HOST = "127.0.0.1"
BUCKET = "ringlog"
REGION = "us-east-1"
START_TIMEOUT_S = 180
REQUEST_TIMEOUT_S = 30
PAGE_COUNT_MAX = 10_000
# Below the kernel's ephemeral range, and above the ports that driver/broker.py chooses.
PORTS = range(19_000, 22_000)
SERVICES = ("master", "volume", "filer", "s3")
LISTENERS = [f"{service}.port{kind}" for service in SERVICES for kind in ("", ".grpc")]


class RequestFailed(Exception):
    """The server responded with an error status."""


def install() -> Path:
    """Installs SeaweedFS unless it is there, and returns its program."""
    subprocess.run([COMPAT / "install", "seaweedfs"], check=True, stdout=subprocess.DEVNULL)
    return PROGRAM


def free_ports(count: int) -> list[int]:
    ports: set[int] = set()
    for _ in range(100 * count):
        with socket.socket() as probe, suppress(OSError):
            probe.bind((HOST, secrets.choice(PORTS)))
            ports.add(probe.getsockname()[1])
        if len(ports) == count:
            return list(ports)
    raise RuntimeError(f"fewer than {count} unused ports on {HOST}")


class SeaweedFs:
    """A server with one bucket. Its directory, ports and credentials survive its process."""

    def __init__(self, directory: Path, options: Sequence[str] = ()) -> None:
        self.program = install()
        self.directory = directory.absolute()
        self.options = options
        self.log = self.directory / "seaweedfs.log"
        self.ports = dict(zip(LISTENERS, free_ports(len(LISTENERS)), strict=True))
        self.address = f"{HOST}:{self.ports['s3.port']}"
        self.endpoint = f"http://{self.address}"
        self.access_key_id = f"KEY{secrets.token_hex(8).upper()}"
        self.secret_access_key = secrets.token_hex(20)
        self.process: subprocess.Popen[bytes] | None = None
        (self.directory / "data").mkdir(parents=True)
        credentials = {"accessKey": self.access_key_id, "secretKey": self.secret_access_key}
        identity = {
            "name": "ringlog", "credentials": [credentials],
            "actions": ["Admin", "Read", "Write", "List"],
        }
        (self.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))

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
        command = [
            str(self.program), "-logtostderr", "server", "-dir=data", f"-ip={HOST}",
            f"-ip.bind={HOST}", *(f"-{name}={port}" for name, port in self.ports.items()),
            "-master.telemetry=false", "-master.telemetry.url=", "-master.volumeSizeLimitMB=1024",
            "-master.electionTimeout=1s", "-volume.max=200", "-volume.preStopSeconds=0",
            "-filer", "-filer.localSocket=filer.sock", "-s3", "-s3.localSocket=s3.sock",
            "-s3.config=s3.json", "-s3.iam=false", "-s3.port.iceberg=0", *self.options,
        ]
        # The user's credentials and proxies must not apply.
        environment = {"HOME": str(self.directory)}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, cwd=self.directory, env=environment,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )
        deadline = time.monotonic() + START_TIMEOUT_S
        while not self.is_ready():
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                tail = self.log.read_text(errors="replace")[-3000:]
                raise RuntimeError(f"SeaweedFS did not start:\n{tail}")
            time.sleep(0.2)
        self.check_guards()

    def is_ready(self) -> bool:
        content = secrets.token_bytes(4096)
        try:
            # This fails if the bucket exists.
            with suppress(RequestFailed):
                self.request("PUT")
            # Once it has a volume, a server blocks writes until about 20 s after its startup.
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
        if self.address not in own or not all(each.startswith(f"{HOST}:") for each in own):
            raise RuntimeError(f"SeaweedFS must listen only on {HOST}, but listens on {own}")
        try:
            self.request("GET", "probe", secret="wrong")
        except RequestFailed as failure:
            if "SignatureDoesNotMatch" in str(failure):
                return
            raise
        raise RuntimeError("SeaweedFS accepted a wrong signature")

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None
        # No option moves these sockets.
        for service in SERVICES:
            port = self.ports[f"{service}.port.grpc"]
            Path(f"/tmp/seaweedfs-{service}-grpc-{port}.sock").unlink(missing_ok=True)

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
        self, method: str, path: str, query: str, secret: str | None = None
    ) -> dict[str, str]:
        """Returns the headers of AWS Signature Version 4, for an encoded path and query."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        payload = "UNSIGNED-PAYLOAD"
        headers = {"host": self.address, "x-amz-content-sha256": payload, "x-amz-date": now}
        names = ";".join(headers)
        lines = [f"{name}:{value}" for name, value in headers.items()]
        canonical = "\n".join([method, path, query, *lines, "", names, payload])
        scope = [now[:8], REGION, "s3", "aws4_request"]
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
        connection = http.client.HTTPConnection(self.address, timeout=REQUEST_TIMEOUT_S)
        try:
            connection.request(method, f"{path}?{encoded}" if encoded else path, body, headers)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status >= 300:
            raise RequestFailed(f"{method} {path}: status {response.status}: {content[:500]!r}")
        return content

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


@contextmanager
def running(directory: Path, options: Sequence[str] = ()) -> Iterator[SeaweedFs]:
    """Runs a new server in `directory`, which the caller removes."""
    server = SeaweedFs(directory, options)
    try:
        server.start()
        yield server
    finally:
        server.kill()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with (
        tempfile.TemporaryDirectory(prefix="seaweedfs-") as directory,
        running(Path(directory), sys.argv[1:]) as server,
        suppress(KeyboardInterrupt),
    ):
        settings = (f"{key}={value}" for key, value in server.broker_settings("test").items())
        print(f"# To stop the server: kill {os.getpid()}", *settings, sep="\n", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()
