"""__consumer_offsets as the topic APIs see it."""

from collections.abc import Callable
from typing import Any

from differential import batch
from differential.rows import configs, produce, reading, topics
from differential.rows.table import table
from differential.world import World

NAME = "__consumer_offsets"


def row(api: str, first: int, last: int, body: Callable[[World], Any], **how: Any) -> None:
    def act(world: World) -> None:
        world.names[NAME] = NAME
        world.ask(body(world))

    table(api, first, last)(NAME, act=act, **how)


def validated(body: dict[str, Any]) -> dict[str, Any]:
    return {**body, "ValidateOnly": True}


KEYS = ("cleanup.policy", "compression.type", "segment.bytes")
row("Metadata", 0, 13, lambda w: topics.metadata(NAME))
row("DescribeTopicPartitions", 0, 0, lambda w: topics.described_body(NAME, limit=2))
row("DescribeConfigs", 1, 4, lambda w: configs.described(configs.TOPIC, NAME, KEYS))
row("Produce", 3, 12, lambda w: produce.to(w, NAME, batch.batch()))
row("CreateTopics", 2, 7, lambda w: topics.new(NAME))
row("CreatePartitions", 0, 3, lambda w: validated(topics.grown(NAME, 51)))
row("DeleteRecords", 0, 2, lambda w: reading.before(w, NAME, 0))
row("IncrementalAlterConfigs", 0, 1, lambda w: validated(configs.changed(
    configs.TOPIC, NAME, ("segment.bytes", configs.SET, "1048576"))))
row("DeleteTopics", 5, 5, lambda w: topics.gone(w, NAME), alone=True)
