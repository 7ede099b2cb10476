"""Consumes in a group with confluent-kafka and commits until SIGTERM."""

import sys
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, TopicPartition

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from driver.member_program import Reporter  # noqa: E402

POLL_TIMEOUT_S = 0.05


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
    while not reporter.is_stopping:
        message = consumer.poll(POLL_TIMEOUT_S)
        if message is None:
            if reporter.pending:
                commit(consumer, reporter)
        elif message.error():
            print(message.error(), file=sys.stderr)
        else:
            reporter.consumed(
                message.topic(), message.partition(), message.offset(), message.timestamp()[1],
                message.key(), message.value(),
            )
    consumer.close()


if __name__ == "__main__":
    main()
