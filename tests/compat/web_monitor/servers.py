"""The cluster, the monitor, and a webhook and a mail server that record what they receive."""

import argparse
import email
import email.policy
import json
import os
import re
import secrets
import shutil
import signal
import socketserver
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from driver.broker import free_port
from driver.network import Loopback
from driver.node_process import wait_until_ready
from driver.nodes import Nodes

TIMEOUT_S = 60
RINGLOG_SETTINGS = {"shards": 1, "metrics.listener": "127.0.0.1:0"}


def wait_for[T](what: str, probe: Callable[[], T], timeout_s: float = TIMEOUT_S) -> T:
    """Polls until `probe` returns a true value."""
    deadline = time.monotonic() + timeout_s
    while not (value := probe()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.1)
    return value


def launch(nodes: Nodes) -> None:
    nodes.launch(*nodes.all)
    wait_until_ready(*nodes.all.values())


@contextmanager
def cluster(arguments: argparse.Namespace, settings: dict[str, object]) -> Iterator[Nodes]:
    """Runs three nodes. Unlike `nodes.started`, it lets the test stop them."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    nodes = Nodes(arguments, Loopback())
    try:
        nodes.format(settings if arguments.kafka else settings | RINGLOG_SETTINGS)
        launch(nodes)
        yield nodes
    except BaseException:
        nodes.print_logs()
        raise
    finally:
        for node in nodes.all.values():
            node.kill()
        shutil.rmtree(nodes.directory)


def metrics_urls(nodes: Nodes) -> list[str]:
    """Returns the metrics listeners that Ringlog's nodes have logged. Kafka has none."""
    if nodes.is_kafka:
        return []

    def url(log: Path) -> str:
        pattern = re.compile(r"metrics at (http://\S+)/metrics")
        return wait_for(f"a metrics listener in {log}", lambda: pattern.search(log.read_text()))[1]

    return [url(node.log) for node in nodes.all.values()]


class Monitor:
    """A monitor with one cluster named `default`, and an admin's session."""

    def __init__(
        self, binary: Path, nodes: Nodes, *options: str | Path, certificate: Path | None = None,
        port: int = 0,
    ) -> None:
        """`certificate` enables HTTPS. With it or `port`, `options` must name the cluster."""
        address, scheme = f"127.0.0.1:{port or free_port()}", "https" if certificate else "http"
        self.binary = binary
        self.url = f"{scheme}://{address}"
        self.password = secrets.token_urlsafe(16)
        self.log = nodes.directory / f"monitor-{scheme}-{port}.log"
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate)),
        )
        self.token = ""
        database = nodes.directory / f"monitor-{scheme}-{port}.db"
        command = [binary, "--listen", address, "--database", f"sqlite:{database}", *options]
        if certificate:
            key = certificate.with_suffix(".key")
            command += ["--tls-certificate", certificate, "--tls-key", key]
        elif not port:
            command += ["--bootstrap-server", nodes.bootstrap]
            command += [f"--metrics-url={url}" for url in metrics_urls(nodes)]
        environment = os.environ | {"RINGLOG_MONITOR_ADMIN_PASSWORD": self.password}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def __enter__(self) -> Monitor:
        try:
            self.token = wait_for("the monitor", self.log_in)
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        if failure:
            print(f"--- {self.log}\n{self.log.read_text(errors='replace')[-3000:]}")

    def log_in(self) -> str:
        if self.process.poll() is not None:
            raise RuntimeError(f"the monitor exited with {self.process.returncode}")
        body = json.dumps({"name": "admin", "password": self.password}).encode()
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(f"{self.url}/api/login", body, headers)
        try:
            with self.opener.open(request, timeout=TIMEOUT_S) as response:
                return json.load(response)["token"]
        except OSError:
            return ""

    def get(self, path: str) -> bytes:
        headers = {"authorization": f"Bearer {self.token}"}
        request = urllib.request.Request(self.url + path, headers=headers)
        with self.opener.open(request, timeout=TIMEOUT_S) as response:
            return response.read()

    def json(self, path: str) -> Any:
        return json.loads(self.get(f"/api{path}"))


class Receiver(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, handler: type[socketserver.BaseRequestHandler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.port = self.server_address[1]
        self.received: list[Any] = []


class Webhook(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.received.append(json.loads(body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Smtp(socketserver.StreamRequestHandler):
    server: Receiver

    def handle(self) -> None:
        self.wfile.write(b"220 localhost\r\n")
        for line in self.rfile:
            command = line[:4].upper()
            if command == b"DATA":
                self.wfile.write(b"354 go ahead\r\n")
                self.server.received.append(self.read_message())
            self.wfile.write(b"221 bye\r\n" if command == b"QUIT" else b"250 ok\r\n")

    def read_message(self) -> Message:
        lines = []
        for line in self.rfile:
            if line == b".\r\n":
                break
            lines.append(line.removeprefix(b"."))
        return email.message_from_bytes(b"".join(lines), policy=email.policy.default)


@contextmanager
def receiving(handler: type[socketserver.BaseRequestHandler]) -> Iterator[Receiver]:
    with Receiver(handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
