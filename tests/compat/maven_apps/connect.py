"""Two distributed Kafka Connect workers copy a file through a topic into another file."""

import http.client
import json
from contextlib import closing
from typing import Any

from driver.broker import free_port
from driver.cluster import Cluster, eventually
from driver.records import check, check_equal
from maven_apps.jvm import Jvm

TOPIC = "file-lines"
LINE_COUNT = 1000
HTTP_TIMEOUT_S = 30
CONVERTER = "org.apache.kafka.connect.storage.StringConverter"


class FileCopy:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        cluster.create_topic(TOPIC, 1)
        self.source = cluster.directory / "source.txt"
        self.sink = cluster.directory / "sink.txt"
        self.source.touch()
        self.sink.touch()
        self.lines: list[str] = []
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        self.workers = {address: self.worker(address) for address in addresses}
        self.running: list[str] = []

    def worker(self, address: str) -> Jvm:
        stem = self.cluster.directory / f"connect-{address.rpartition(':')[2]}"
        storage = {}
        for name in ("config", "offset", "status"):
            storage[f"{name}.storage.topic"] = f"connect-{name}"
            storage[f"{name}.storage.replication.factor"] = 1
        return Jvm("org.apache.kafka.connect.cli.ConnectDistributed", stem, storage | {
            "bootstrap.servers": self.cluster.address, "group.id": "connect-cluster",
            "listeners": f"http://{address}", "plugin.discovery": "service_load",
            "key.converter": CONVERTER, "value.converter": CONVERTER,
            "offset.flush.interval.ms": 500, "scheduled.rebalance.max.delay.ms": 1000,
            "heartbeat.interval.ms": 1000, "consumer.session.timeout.ms": 10_000,
        })

    def start(self, address: str) -> None:
        self.workers[address].start()
        self.running.append(address)

    def kill(self, address: str) -> None:
        self.workers[address].kill()
        self.running.remove(address)

    def request(self, method: str, path: str, body: object = None) -> Any:
        with closing(http.client.HTTPConnection(self.running[0], timeout=HTTP_TIMEOUT_S)) as rest:
            content = None if body is None else json.dumps(body)
            rest.request(method, path, content, {"Content-Type": "application/json"})
            response = rest.getresponse()
            text = response.read()
        check(response.status < 300, f"{method} {path}: {response.status} {text!r}")
        return json.loads(text)

    def task_worker(self, connector: str) -> str:
        """Returns the running worker that has the connector's task."""
        tasks = self.request("GET", f"/connectors/{connector}/status")["tasks"]
        check_equal([task["state"] for task in tasks], ["RUNNING"], f"tasks of {connector}")
        check(tasks[0]["worker_id"] in self.running, f"{connector} is on a killed worker")
        return tasks[0]["worker_id"]

    def check_members(self) -> None:
        described = self.cluster.describe("connect-cluster")
        found = described.state, len(described.member_ids)
        check_equal(found, ("Stable", len(self.running)), "the workers' group")

    def check_committed(self) -> None:
        offsets = self.request("GET", "/connectors/source/offsets")["offsets"]
        position = {"position": self.source.stat().st_size}
        check_equal([each["offset"] for each in offsets], [position], "the source's offset")
        expected = {(TOPIC, 0): len(self.lines)}
        check_equal(self.cluster.committed("connect-sink"), expected, "the sink's offset")

    def copy(self, occasion: str) -> None:
        """Appends lines to the source, and waits for their copy and for both connectors' commits.

        Faults come only after the commits, so a duplicate line means that an offset was lost.
        """
        eventually(self.check_members)
        lines = [f"line {len(self.lines) + number}\n" for number in range(LINE_COUNT)]
        self.lines += lines
        with self.source.open("a") as source:
            source.write("".join(lines))
        eventually(self.check_committed)
        check_equal(self.sink.read_text().splitlines(keepends=True), self.lines, "the sink's file")
        print(f"connect: the copy is exact {occasion}", flush=True)

    def run(self) -> None:
        for address in self.workers:
            self.start(address)
        eventually(self.check_members)
        for name, config in {
            "source": {"connector.class": "FileStreamSource", "topic": TOPIC},
            "sink": {"connector.class": "FileStreamSink", "topics": TOPIC},
        }.items():
            config["file"] = str(getattr(self, name))
            eventually(lambda n=name, c=config: self.request("PUT", f"/connectors/{n}/config", c))
        self.copy("with two workers")
        killed = eventually(lambda: self.task_worker("source"))
        self.kill(killed)
        self.copy("after a kill of the source's worker")
        self.start(killed)
        eventually(self.check_members)
        self.cluster.kill_and_restart()
        self.copy("after a broker kill")
        # The next worker has only the internal topics and the sink's group to start from.
        for address in self.workers:
            self.kill(address)
        self.start(killed)
        self.copy("after a kill of both workers")
        for name in ("source", "sink"):
            eventually(lambda name=name: self.task_worker(name))


def run(cluster: Cluster) -> None:
    copy = FileCopy(cluster)
    try:
        copy.run()
    finally:
        for worker in copy.workers.values():
            worker.kill()
