"""Produces numbered records until SIGTERM. replication/load.py describes input and output."""

import json
import signal
import sys
import threading
import time
from functools import partial

from confluent_kafka import KafkaError, Message, Producer


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def delivered(number: int, sent_ms: int, error: KafkaError | None, message: Message) -> None:
    if error:
        sys.exit(f"record {number} of partition {message.partition()}: {error}")
    offset = -1 if message.offset() is None else message.offset()
    print(f"{message.partition()} {number} {offset} {sent_ms} {now_ms()}", flush=True)


def main() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    options = json.load(sys.stdin)
    producer = Producer(options["properties"])
    number = 0
    while not stopping.is_set():
        for partition in range(options["partitions"]):
            producer.produce(
                options["topic"], f"{number} {options['padding']}", options["name"], partition,
                on_delivery=partial(delivered, number, now_ms()),
            )
        number += 1
        time.sleep(options["period_ms"] / 1000)
        producer.poll(0)
    producer.flush()


if __name__ == "__main__":
    main()
