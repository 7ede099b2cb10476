"""Plays scripts of loads.py with librdkafka, one producer for each.

Arguments: the topic, the producers' properties as KEY=VALUE,..., and the scripts. `%d` in a
property is the producer's number. Play.java does the same with the Java client.
"""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Producer

TIMEOUT_S = 60


def play(topic: str, properties: str, script: Path, start: threading.Barrier) -> None:
    settings = dict(each.split("=") for each in properties.split(","))
    lines = [line.split(b"\t") for line in script.read_bytes().splitlines()]
    errors: list[object] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda it, _: errors.append(it)}
    producer = Producer(settings | reports)
    is_transactional, is_open = "transactional.id" in settings, False
    producer.list_topics(topic, TIMEOUT_S)
    if is_transactional:
        producer.init_transactions(TIMEOUT_S)
    start.wait(TIMEOUT_S)
    started = time.monotonic()
    for due_us, key, value in lines:
        if (early_s := started + int(due_us) / 1e6 - time.monotonic()) > 0:
            time.sleep(early_s)
        if not value:
            producer.commit_transaction(TIMEOUT_S)
            is_open = False
            continue
        if is_transactional and not is_open:
            producer.begin_transaction()
            is_open = True
        producer.produce(topic, value, key or None)
    if is_open:
        producer.commit_transaction(TIMEOUT_S)
    if producer.flush(TIMEOUT_S) or errors:
        raise RuntimeError(f"records were not delivered: {errors[:1]}")


def main() -> None:
    topic, properties, *scripts = sys.argv[1:]
    start = threading.Barrier(len(scripts))
    with ThreadPoolExecutor(len(scripts)) as pool:
        players = [
            pool.submit(play, topic, properties.replace("%d", str(number)), Path(script), start)
            for number, script in enumerate(scripts)
        ]
        for player in players:
            player.result()


main()
