"""Java share consumers, a producer that feeds them, and the checks of their history.

java/Workers.java reads one JSON object with `topic`, `properties` and `names`, and runs a consumer
for each name. It prints the fields of `Event` when a poll returns a record, and when the broker has
confirmed a record's acceptance. It releases the first delivery of every fiftieth record.
Of each fifty, it rejects the one at position `rejects`, and first renews those below `renews`.
"""

import json
import subprocess
import threading
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer

from driver.clients import TOOLS
from driver.cluster import TIMEOUT_S
from driver.nodes import Nodes
from driver.records import Mismatch, check, check_equal
from group.members import java_command
from replication.load import JAVA, LIBRDKAFKA, PRODUCER, Lines

TOPIC = GROUP = "jobs"
PROCESS_COUNT, WORKERS_PER_PROCESS = 2, 4
PERIOD_S = 0.01
DELIVERED, ACCEPTED = "delivered", "accepted"
RENEWED = "renewed"
REJECTED = slice(25, None, 50)


class Event(NamedTuple):
    kind: str
    worker: str
    offset: int
    value: int
    delivery_count: int
    # When the poll began, or when the confirmation had arrived.
    time_ms: int


class Feed:
    """Produces consecutive numbers from 0, so each record's value is its offset."""

    def __init__(self, nodes: Nodes, period_s: float = PERIOD_S) -> None:
        self.period_s = period_s
        own = {"bootstrap.servers": nodes.bootstrap, "log_level": 0, "linger.ms": 0}
        # Batches are acquired whole, so small ones spread a backlog over the workers.
        self.producer = Producer(PRODUCER | LIBRDKAFKA | own | {"batch.num.messages": 20})
        self.count = 0
        self.errors: list[KafkaError] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(self.period_s):
            self.producer.produce(TOPIC, str(self.count), partition=0, on_delivery=self.delivered)
            self.count += 1
            self.producer.poll(0)

    def delivered(self, error: KafkaError | None, _: Message) -> None:
        if error:
            self.errors.append(error)

    def finish(self) -> None:
        self.stopping.set()
        self.thread.join()
        check_equal((self.producer.flush(TIMEOUT_S), self.errors), (0, []), "unsent records")


class Workers:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.lines = Lines(nodes.directory / "workers.events")
        self.log = nodes.directory / "workers.log"
        self.events: list[Event] = []
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def client(self, _index: int) -> tuple[str, dict[str, str], dict[str, int]]:
        """Returns the directory of a process's jars, and its further properties and options."""
        return "java", {}, {}

    def start(self, index: int) -> None:
        jars, own_properties, own_options = self.client(index)
        properties = JAVA | own_properties | {
            "bootstrap.servers": self.nodes.bootstrap, "group.id": GROUP,
            "share.acknowledgement.mode": "explicit", "max.poll.records": "20",
            "socket.connection.setup.timeout.ms": "2000", "metadata.max.age.ms": "3000",
        }
        names = [f"worker-{index}-{each}" for each in range(WORKERS_PER_PROCESS)]
        options = {"topic": TOPIC, "names": names, "properties": properties, **own_options}
        command = java_command(f"{TOOLS}/{jars}/*:{TOOLS}/java-member", "Workers")
        with self.lines.path.open("ab") as output, self.log.open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log)
        self.processes[index] = process
        with process.stdin as given:
            given.write(json.dumps(options).encode())

    def kill(self, index: int) -> None:
        process = self.processes.pop(index)
        process.kill()
        process.wait()

    def close(self) -> None:
        for index in list(self.processes):
            self.kill(index)

    def update(self) -> None:
        self.nodes.check_alive()
        if any(each.poll() is not None for each in self.processes.values()):
            raise RuntimeError(f"a worker failed:\n{self.log.read_text(errors='replace')[-1500:]}")
        for line in self.lines.read():
            kind, worker, *numbers = line.decode().split()
            self.events.append(Event(kind, worker, *map(int, numbers)))

    def check_active(self, offset: int, count: int) -> None:
        """Checks that this many workers have accepted a record at or after the offset."""
        self.update()
        names = {e.worker for e in self.events if e.kind == ACCEPTED and e.offset >= offset}
        check(len(names) >= count, f"only {sorted(names)} accepted records from offset {offset}")


class MixedWorkers(Workers):
    """Workers that reject some records. Process 0 has the client of Kafka 4.1.1. The others have
    that of 4.4.0, and use the record limit and lock renewal."""

    def client(self, index: int) -> tuple[str, dict[str, str], dict[str, int]]:
        rejects = {"rejects": REJECTED.start}
        if index == 0:
            return "java", {}, rejects
        return "kafka", {"share.acquire.mode": "record_limit"}, rejects | {"renews": 10}


def check_history(events: list[Event], count: int) -> None:
    """Each of `count` records was delivered, and none after its acceptance was confirmed."""
    confirmed: dict[int, Event] = {}
    for event in events:
        check_equal(event.value, event.offset, f"the value of {event}")
        if event.kind == ACCEPTED and event.offset not in confirmed:
            confirmed[event.offset] = event
    deliveries = [each for each in events if each.kind == DELIVERED]
    for event in deliveries:
        earlier = confirmed.get(event.offset)
        check(not earlier or event.time_ms <= earlier.time_ms, f"{event} follows {earlier}")
    missing = sorted(set(range(count)) - {each.offset for each in deliveries})
    check(not missing, f"{len(missing)} records were never delivered: {missing[:20]}")


def self_test() -> None:
    """Checks that `check_history` rejects each kind of fault."""
    first, again = (Event(DELIVERED, "w", 0, 0, count, 10 * count) for count in (1, 2))
    accepted = Event(ACCEPTED, "w", 0, 0, 1, 15)
    check_history([first, again, accepted._replace(time_ms=25)], 1)
    for wrong in ([], [first, accepted, again], [first._replace(value=1)]):
        try:
            check_history(wrong, 1)
        except Mismatch:
            continue
        raise AssertionError(f"check_history accepted {wrong}")
