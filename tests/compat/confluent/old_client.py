"""old_client.py ADDRESS VERSION producer|consumer

Polls until the broker has responded to several telemetry pushes, and fails on any error.
"""

import logging
import sys
import time
from logging.handlers import BufferingHandler

import confluent_kafka

DEADLINE_S = 60
PUSH_COUNT = 3

address, version, role = sys.argv[1:]
assert confluent_kafka.libversion()[0] == version, "run tests/compat/install old_confluent"
errors: list[object] = []
logger, log = logging.Logger(role), BufferingHandler(100_000)
logger.addHandler(log)
config = {"bootstrap.servers": address, "debug": "protocol", "error_cb": errors.append}
if role == "consumer":
    client = confluent_kafka.Consumer(config | {"group.id": "g"}, logger=logger)
else:
    client = confluent_kafka.Producer(config, logger=logger)
client.list_topics(timeout=DEADLINE_S)
deadline = time.monotonic() + DEADLINE_S
while sum("Received PushTelemetry" in it.getMessage() for it in log.buffer) < PUSH_COUNT:
    client.poll(0.1)
    assert not errors, errors
    assert time.monotonic() < deadline, "the client's pushes got no responses"
