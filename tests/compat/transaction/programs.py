"""Drives each client's `transact` program, which runs transactional producers step by step.

The first input line is `{"bootstrap": ..., "old_protocol": ...}`. Each further line is one
operation, and its result is one output line: `{"error": text}` after a failure.

| `op` | Arguments besides `producer`, the name of one instance | Result |
|---|---|---|
| `init` | `id`, `timeout_ms`, and `input`: a topic to consume in the group `id`, or null | |
| `begin`, `commit` | | |
| `abort` | | The consumer returns to its committed offsets |
| `send` | `topic`, `p`, `v` | The record is acknowledged |
| `consume` | | `v` of the next record, whose offset joins the transaction |
| `read` | `topic`, `p`, `isolation` | `records` as `[offset, value]`, and the `end` offset |
"""

import json
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from driver.clients import HERE, TOOLS
from driver.process import TIMEOUT_S
from driver.records import check
from group.members import PYTHON, java_command

TRANSACTION_TIMEOUT_MS = 60_000


@dataclass(frozen=True)
class Client:
    name: str
    command: list[object]
    # Whether it uses transaction version 2 (KIP-890).
    is_version_2: bool
    # Otherwise it sends the offsets only with a commit.
    sends_offsets_early: bool
    # A part of the error that it reports in each situation.
    errors: dict[str, str]


JAVA = Client(
    "java", java_command(f"{TOOLS}/java/*:{TOOLS}/java-member", "Transact"), True, True, {
        "fenced send": "InvalidProducerEpochException",
        "fenced commit": "ProducerFencedException",
        "late commit": "ProducerFencedException",
        "invalid state": "InvalidTxnStateException",
        "long timeout": "The transaction timeout is larger than the maximum",
    },
)
CONFLUENT = Client(
    "confluent-kafka", [PYTHON, HERE / "confluent" / "transact.py"], False, True, {
        "fenced send": "_FENCED",
        "fenced commit": "_FENCED",
        "late commit": "_FENCED",
        "long timeout": "INVALID_TRANSACTION_TIMEOUT",
    },
)
# Limited to the API versions of Kafka 2.8.
FRANZ_OLD = Client(
    "franz-go-old", [TOOLS / "franz", "transact"], False, False, {
        "fenced send": "INVALID_PRODUCER_EPOCH",
        "fenced commit": "PRODUCER_FENCED",
        "late commit": "PRODUCER_FENCED",
        "long timeout": "INVALID_TRANSACTION_TIMEOUT",
    },
)
FRANZ = Client(
    "franz-go", FRANZ_OLD.command, True, False,
    FRANZ_OLD.errors | {"invalid state": "INVALID_TXN_STATE"},
)
CLIENTS = (JAVA, CONFLUENT, FRANZ, FRANZ_OLD)


class Rejected(Exception):
    """The client reported an error."""


class Program:
    """One process of a client."""

    def __init__(self, client: Client, bootstrap: str, log_file: Path) -> None:
        self.client = client
        self.producer_count = 0
        with log_file.open("ab") as log:
            self.process = subprocess.Popen(
                client.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        options = {"bootstrap": bootstrap, "old_protocol": not client.is_version_2}
        print(json.dumps(options), file=self.process.stdin)

    def call(self, op: str, **arguments: object) -> dict[str, Any]:
        timer = threading.Timer(TIMEOUT_S, self.process.kill)
        timer.start()
        try:
            print(json.dumps({"op": op} | arguments), file=self.process.stdin, flush=True)
            line = self.process.stdout.readline()
        finally:
            timer.cancel()
        if not line:
            raise RuntimeError(f"{op} {arguments}: the client exited or took over {TIMEOUT_S} s")
        result = json.loads(line)
        if "error" in result:
            raise Rejected(f"{op}: {result['error']}")
        return result

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Producer:
    """One initialised instance of a transactional producer."""

    def __init__(
        self, program: Program, transactional_id: str, timeout_ms: int = TRANSACTION_TIMEOUT_MS,
        input_topic: str | None = None,
    ) -> None:
        program.producer_count += 1
        self.program = program
        self.name = f"producer-{program.producer_count}"
        self.call("init", id=transactional_id, timeout_ms=timeout_ms, input=input_topic)

    def call(self, op: str, **arguments: object) -> dict[str, Any]:
        return self.program.call(op, producer=self.name, **arguments)

    def begin_and_send(self, topic: str, value: str, partition_count: int = 1) -> None:
        self.call("begin")
        for index in range(partition_count):
            self.call("send", topic=topic, p=index, v=value)

    def check_rejected(self, situation: str, op: str, **arguments: object) -> None:
        expected = self.program.client.errors[situation]
        try:
            self.call(op, **arguments)
        except Rejected as error:
            check(expected in str(error), f"{situation}: {error}; expected {expected}")
        else:
            check(False, f"{situation}: {op} succeeded")
