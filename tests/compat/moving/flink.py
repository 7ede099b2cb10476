"""A Flink job that repeats the commit of its savepoint, whose transaction spans two topics."""

from collections.abc import Callable
from pathlib import Path

from driver.clients import TOOLS
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.records import check, check_equal
from maven_apps.jvm import JavaProcess
from transaction.reading import read_all

INPUT, OUTPUTS = "flink-in", ["flink-out-0", "flink-out-1"]
COUNT = 5000
JARS = TOOLS / "flink"


def results(address: str) -> list[list[int]]:
    stored = read_all(address, [(topic, 0) for topic in OUTPUTS])
    return [[int(each.value) for each in entries] for entries in stored.values()]


def run(kafka: Connection, directory: Path, move: Callable[[list[str]], str]) -> None:
    for topic in (INPUT, *OUTPUTS):
        kafka.create_topic(topic, 1)
    producer = kafka.producer()
    for number in range(COUNT):
        producer.produce(INPUT, str(number))
    check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")
    job = JavaProcess(f"{JARS}/*:{JARS}", "SplitNumbers", directory / "flink", [directory])

    def is_complete() -> None:
        job.check_alive()
        expected = [list(range(parity, COUNT, 2)) for parity in range(2)]
        check_equal(results(address), expected, "Flink's results")

    try:
        job.start(kafka.address)
        check_equal(job.process.wait(TIMEOUT_S), 0, "the exit code of the first run")
        address = move([*OUTPUTS, INPUT])
        count = sum(map(len, results(address)))
        check(0 < count < COUNT, f"the savepoint follows {count} records")
        job.start(address)
        eventually(is_complete)
        # Flink only logs some errors of a commit.
        check("Unable to commit" not in job.log.read_text(), f"a commit failed; see {job.log}")
    finally:
        job.kill()
