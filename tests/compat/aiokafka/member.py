"""Consumes in a group with aiokafka and commits until SIGTERM."""

import asyncio
import sys
from collections.abc import Iterable
from itertools import chain
from pathlib import Path

from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, TopicPartition
from aiokafka.errors import KafkaError

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from driver.member_program import POLL_TIMEOUT_MS, Reporter  # noqa: E402


class Listener(ConsumerRebalanceListener):
    def __init__(self, reporter: Reporter) -> None:
        self.reporter = reporter

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        self.reporter.changed("assigned", assigned)

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        self.reporter.changed("revoked", revoked)


async def commit(consumer: AIOKafkaConsumer, reporter: Reporter) -> None:
    offsets = dict(reporter.pending)
    try:
        await consumer.commit({TopicPartition(*key): offset for key, offset in offsets.items()})
    except KafkaError as failure:
        print(repr(failure), file=sys.stderr)
        return
    reporter.committed(offsets)


async def main() -> None:
    reporter = Reporter()
    consumer = AIOKafkaConsumer(**reporter.keyword_arguments())
    consumer.subscribe(reporter.options["subscribe"], listener=Listener(reporter))
    async with consumer:
        while not reporter.is_stopping:
            polled = await consumer.getmany(timeout_ms=POLL_TIMEOUT_MS)
            for each in chain.from_iterable(polled.values()):
                reporter.consumed(
                    each.topic, each.partition, each.offset, each.timestamp, each.key, each.value
                )
            if reporter.pending:
                await commit(consumer, reporter)


if __name__ == "__main__":
    asyncio.run(main())
