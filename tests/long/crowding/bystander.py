"""An established application with a transactional ID and a group, which restarts all the time."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import Consumer, Producer
from driver.cluster import eventually
from driver.nodes import Nodes
from driver.records import check

NAME = "bystander"
TIMEOUT_S = 60
PAUSE_S = 0.2


class Bystander:
    """In each round, a new producer commits a transaction, and a new member consumes it."""

    def __init__(self, nodes: Nodes) -> None:
        nodes.create_topic(NAME, 1, {})
        self.properties = {"bootstrap.servers": nodes.bootstrap, "client.id": NAME, "log_level": 0}
        self.round_count = 0
        self.stopping = threading.Event()
        self.run_round()

    def run_round(self) -> None:
        value = str(self.round_count).encode()
        producer = Producer(self.properties | {"transactional.id": NAME})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce(NAME, value)
        producer.commit_transaction(TIMEOUT_S)
        group = {"group.id": NAME, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        with closing(Consumer(self.properties | group | {"session.timeout.ms": 10000})) as consumer:
            consumer.subscribe([NAME])
            deadline = time.monotonic() + TIMEOUT_S
            while (record := consumer.poll(1)) is None or record.error():
                reason = "nothing" if record is None else record.error()
                check(time.monotonic() < deadline, f"the bystander's member got {reason}")
            # An earlier value means that the committed offset was lost.
            check(record.value() == value, f"the bystander read {record.value()}, not {value}")
            eventually(lambda: consumer.commit(record, asynchronous=False), TIMEOUT_S)
        self.round_count += 1

    def run(self) -> None:
        while not self.stopping.wait(PAUSE_S):
            self.run_round()

    def __enter__(self) -> None:
        self.running = ThreadPoolExecutor(1).submit(self.run)

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.running.result()
