"""Consumes in a group with confluent-kafka and commits until SIGTERM."""

import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, TopicPartition

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from driver.member_program import Reporter  # noqa: E402

POLL_TIMEOUT_S = 0.05
# Under a steady load no poll is empty.
COMMIT_INTERVAL_S = 0.5


def commit(consumer: Consumer, reporter: Reporter) -> None:
    offsets = dict(reporter.pending)
    partitions = [TopicPartition(*partition, offset) for partition, offset in offsets.items()]
    try:
        results = consumer.commit(offsets=partitions, asynchronous=False)
    except KafkaException as failure:
        print(failure, file=sys.stderr)
        return
    if not any(each.error for each in results):
        reporter.committed(offsets)


def main() -> None:
    reporter = Reporter()
    consumer = Consumer(reporter.properties)
    pattern = reporter.options["pattern"]
    consumer.subscribe(
        [f"^{pattern}"] if pattern else reporter.options["subscribe"],
        on_assign=lambda _, partitions: reporter.changed("assigned", partitions),
        on_revoke=lambda _, partitions: reporter.changed("revoked", partitions),
    )
    commit_at = time.monotonic() + COMMIT_INTERVAL_S
    while not reporter.is_stopping:
        message = consumer.poll(POLL_TIMEOUT_S)
        if message is not None and message.error():
            print(message.error(), file=sys.stderr)
        elif message is not None:
            reporter.consumed(
                message.topic(), message.partition(), message.offset(), message.timestamp()[1],
                message.key(), message.value(),
            )
        if reporter.pending and (message is None or time.monotonic() > commit_at):
            commit(consumer, reporter)
            commit_at = time.monotonic() + COMMIT_INTERVAL_S
    consumer.close()


if __name__ == "__main__":
    main()
