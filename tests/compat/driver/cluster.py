"""A broker that a suite kills and restarts, with an admin client and a producer for it.

Needs the interpreter that tests/compat/install creates.
"""

import argparse
import shutil
import time
from collections.abc import Callable

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from driver import broker, groups, kafka, wire
from driver.groups import Partition
from driver.records import Mismatch

TIMEOUT_S = 120
RETRY_PAUSE_S = 0.2
SETTINGS = (
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
    # librdkafka uses the interval as its heartbeat timeout, and does not ask again for an
    # assignment whose response timed out. A shorter interval fails on a busy disk.
    "group.consumer.min.heartbeat.interval.ms=2000",
    "group.consumer.heartbeat.interval.ms=2000",
    "group.consumer.min.session.timeout.ms=6000",
    "group.consumer.session.timeout.ms=6000",
    "log.cleaner.backoff.ms=200",
)
# Topic settings under which the cleaner soon compacts everything but the active segment.
COMPACT_SOON = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}


def eventually[T](attempt: Callable[[], T], timeout_s: float = TIMEOUT_S) -> T:
    """Repeats `attempt` until it raises no Mismatch or client error, or the timeout expires."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return attempt()
        except (Mismatch, KafkaException, ConnectionError, TimeoutError) as failure:
            if time.monotonic() > deadline:
                raise RuntimeError(f"after {timeout_s} s: {failure}") from failure
        time.sleep(RETRY_PAUSE_S)


def add_target_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--target", choices=("ringlog", "kafka"), default="ringlog")
    parser.add_argument("--binary", help="this ringlog instead of building one")


class Connection:
    """An admin client and producers for the broker at one address."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.properties = {
            "bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 500,
        }
        self.admin = AdminClient(self.properties)

    def producer(self, properties: dict[str, object] | None = None) -> Producer:
        return Producer(self.properties | {"enable.idempotence": True} | (properties or {}))

    def create_topic(self, name: str, count: int, configs: dict[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(name, count, 1, config=configs or {})])[name].result()
        for partition in range(count):
            wire.wait_until_led(self.address, name, partition)

    def describe(self, group: str) -> groups.Description:
        return eventually(lambda: groups.describe(self.address, group))

    def committed(self, group: str) -> dict[Partition, int]:
        stored = eventually(lambda: groups.stored_offsets(self.address, group))
        return {partition: each["CommittedOffset"] for partition, each in stored.items()}

    def commit(self, group: str, offsets: dict[Partition, int]) -> None:
        eventually(lambda: groups.commit(self.address, group, offsets))


class Cluster(Connection):
    """Ringlog or Kafka on a temporary directory, which also holds the clients' logs."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        if arguments.target == "kafka":
            self.broker = kafka.KeptKafka(SETTINGS)
        else:
            self.broker = broker.Ringlog(arguments.binary, None, (*SETTINGS, "metrics.listener="))
        self.directory = self.broker.directory
        self.broker.start()
        super().__init__(self.broker.address)

    def kill_and_restart(self) -> None:
        self.broker.kill()
        self.broker.start()

    def close(self, has_passed: bool) -> None:
        """Ends the broker. Keeps the directory after a failure."""
        self.broker.kill()
        if has_passed:
            shutil.rmtree(self.directory)
        else:
            print(f"logs and data are kept in {self.directory}")
