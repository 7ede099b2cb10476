"""Produces to the scenarios' partitions in the background, so that rebalances happen under load."""

import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable

from confluent_kafka import KafkaError, Message

from driver.cluster import Cluster, Partition, eventually
from driver.records import check

INTERVAL_S = 0.3


class Feed:
    """Sends one record per interval to each active partition."""

    def __init__(self, cluster: Cluster) -> None:
        self.producer = cluster.producer()
        self.lock = threading.Lock()
        self.active: set[Partition] = set()
        self.sent_counts: Counter[Partition] = Counter()
        self.acknowledged: dict[Partition, dict[int, str]] = defaultdict(dict)
        self.errors: list[KafkaError] = []
        self.is_closed = False
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        while not self.is_closed:
            with self.lock:
                for topic, index in self.active:
                    value = f"{topic}/{index}/{self.sent_counts[topic, index]}"
                    self.sent_counts[topic, index] += 1
                    self.producer.produce(topic, value, partition=index, on_delivery=self.delivered)
                self.producer.poll(0)
            time.sleep(INTERVAL_S)

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            partition = message.topic(), message.partition()
            self.acknowledged[partition][message.offset()] = message.value().decode()

    def resume(self, partitions: Iterable[Partition]) -> None:
        with self.lock:
            self.active.update(partitions)

    def pause(self, partitions: Iterable[Partition]) -> None:
        with self.lock:
            self.active.difference_update(partitions)

    def ends(self, partitions: Iterable[Partition]) -> dict[Partition, int]:
        """Returns the end offsets that the partitions have once all sent records are stored."""
        with self.lock:
            return {partition: self.sent_counts[partition] for partition in partitions}

    def produced(self, partitions: list[Partition]) -> dict[Partition, dict[int, str]]:
        """Waits for the acknowledgements of paused partitions, and returns values by offset."""
        def attempt() -> None:
            for partition, end in self.ends(partitions).items():
                is_complete = len(self.acknowledged[partition]) == end
                check(is_complete, f"{partition} has unacknowledged records: {self.errors[:3]}")

        eventually(attempt)
        return {partition: self.acknowledged[partition] for partition in partitions}

    def close(self) -> None:
        self.is_closed = True
        self.thread.join()
