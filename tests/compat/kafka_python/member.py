"""Consumes in a group with kafka-python and commits until SIGTERM."""

import sys
from collections.abc import Iterable
from itertools import chain
from pathlib import Path

from kafka import ConsumerRebalanceListener, KafkaConsumer, OffsetAndMetadata, TopicPartition
from kafka.errors import KafkaConnectionError, KafkaError

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from driver.member_program import POLL_TIMEOUT_MS, Reporter  # noqa: E402


class Listener(ConsumerRebalanceListener):
    def __init__(self, reporter: Reporter) -> None:
        self.reporter = reporter

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        self.reporter.changed("assigned", assigned)

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        self.reporter.changed("revoked", revoked)


def commit(consumer: KafkaConsumer, reporter: Reporter) -> None:
    offsets = dict(reporter.pending)
    try:
        consumer.commit({
            TopicPartition(*partition): OffsetAndMetadata(offset, "", -1)
            for partition, offset in offsets.items()
        })
    except KafkaError as failure:
        print(repr(failure), file=sys.stderr)
        return
    reporter.committed(offsets)


def main() -> None:
    reporter = Reporter()
    consumer = KafkaConsumer(**reporter.keyword_arguments(), reconnect_backoff_max_ms=1000)
    consumer.subscribe(reporter.options["subscribe"], listener=Listener(reporter))
    # Without metadata, kafka-python 3.0.12 assigns nothing and joins again. If a poll times out
    # during that second join, it never applies the assignment.
    consumer.topics()
    while not reporter.is_stopping:
        try:
            records = consumer.poll(POLL_TIMEOUT_MS)
        except KafkaConnectionError as failure:
            # The client does not retry this if it looks for its coordinator during a restart.
            print(repr(failure), file=sys.stderr)
            continue
        for each in chain.from_iterable(records.values()):
            reporter.consumed(
                each.topic, each.partition, each.offset, each.timestamp, each.key, each.value
            )
        if reporter.pending:
            commit(consumer, reporter)
    consumer.close()


if __name__ == "__main__":
    main()
