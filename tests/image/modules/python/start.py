"""Starts an image, prints its address, and stops it at the end of standard input."""

import sys

from testcontainers.kafka import KafkaContainer  # type: ignore[import-not-found]

container = KafkaContainer(sys.argv[1])
with container.with_kraft() if sys.argv[2:] == ["kraft"] else container as kafka:
    print("bootstrap", kafka.get_bootstrap_server(), flush=True)
    sys.stdin.read()
