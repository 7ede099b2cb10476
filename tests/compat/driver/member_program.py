"""Shared code of the Python clients' `member` programs. docs/testing.md describes the events."""

import json
import os
import signal
import sys
from collections.abc import Iterable
from typing import Any

POLL_TIMEOUT_MS = 200


def text(content: bytes | None) -> str | None:
    return None if content is None else content.decode()


class Reporter:
    """Reads the member's options, prints its events and tracks its uncommitted offsets."""

    def __init__(self) -> None:
        self.options: dict[str, Any] = json.loads(sys.stdin.readline())
        self.properties: dict[str, str] = self.options["properties"]
        self.pending: dict[tuple[str, int], int] = {}
        self.is_stopping = False
        signal.signal(signal.SIGTERM, lambda *_: setattr(self, "is_stopping", True))

    def emit(self, event: str, topic: str, partition: int, **fields: object) -> None:
        line = {"member": self.options["name"], "event": event, "topic": topic, "p": partition}
        # One write per line, because all members append to the same file.
        os.write(sys.stdout.fileno(), (json.dumps(line | fields) + "\n").encode())

    def changed(self, event: str, partitions: Iterable[Any]) -> None:
        for each in partitions:
            self.pending.pop((each.topic, each.partition), None)
            self.emit(event, each.topic, each.partition)

    def consumed(
        self, topic: str, partition: int, offset: int, timestamp: int,
        key: bytes | None, value: bytes | None,
    ) -> None:
        self.emit("record", topic, partition, o=offset, t=timestamp, k=text(key), v=text(value))
        self.pending[topic, partition] = offset + 1

    def committed(self, offsets: dict[tuple[str, int], int]) -> None:
        self.pending.clear()
        for (topic, partition), offset in offsets.items():
            self.emit("committed", topic, partition, o=offset)

    def keyword_arguments(self) -> dict[str, Any]:
        """Translates the properties for kafka-python and aiokafka."""
        return {
            "bootstrap_servers": self.properties["bootstrap.servers"],
            "client_id": self.properties["client.id"],
            "group_id": self.properties["group.id"],
            "group_instance_id": self.properties.get("group.instance.id"),
            "session_timeout_ms": int(self.properties["session.timeout.ms"]),
            "heartbeat_interval_ms": int(self.properties["heartbeat.interval.ms"]),
            "enable_auto_commit": False,
            "auto_offset_reset": "earliest",
        }
