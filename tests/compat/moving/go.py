"""A kafka-go reader, which hands control records to its application."""

from collections.abc import Callable
from pathlib import Path

from driver import process
from driver.clients import TOOLS
from driver.cluster import Connection
from driver.records import check_equal

TOPIC = "go-numbers"


def run(kafka: Connection, _directory: Path, move: Callable[[list[str]], str]) -> None:
    def client(verb: str, address: str, *numbers: int) -> list[str]:
        command = [TOOLS / "kafka-go", verb, address, TOPIC, *numbers]
        return process.run(command).decode().splitlines()

    kafka.create_topic(TOPIC, 1)
    client("write", kafka.address, 0, 99)
    received = client("read", kafka.address, 59)
    address = move([TOPIC])
    client("write", address, 100, 199)
    received += client("read", address, 199)
    check_equal(received, [f'{each} "{each}"' for each in range(200)], "what kafka-go read")
