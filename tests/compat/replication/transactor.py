"""A transactional producer that runs in the background, and the check of what it wrote."""

import threading
from concurrent.futures import ThreadPoolExecutor

from driver.cluster import eventually
from driver.nodes import Nodes
from driver.records import check, check_equal
from transaction.programs import Client, Producer, Program

PARTITION_COUNT = 3
ABORTED_EVERY = 4
PAUSE_S = 0.1


class Transactor:
    """Writes one number to every partition in each transaction. Any error fails the test."""

    def __init__(self, nodes: Nodes, client: Client) -> None:
        self.topic = f"transactions-{client.name}"
        nodes.create_topic(self.topic, PARTITION_COUNT, {})
        self.program = Program(client, nodes.bootstrap, nodes.directory / f"{self.topic}.log")
        self.committed: list[str] = []
        self.stopping = threading.Event()
        self.running = ThreadPoolExecutor(1).submit(self.run)

    def run(self) -> None:
        producer = Producer(self.program, self.topic)
        number = 0
        while not self.stopping.wait(PAUSE_S):
            number += 1
            producer.begin_and_send(self.topic, str(number), PARTITION_COUNT)
            if number % ABORTED_EVERY == 0:
                producer.call("abort")
            else:
                producer.call("commit")
                self.committed.append(str(number))

    def wait_for_commit(self) -> None:
        def has_committed() -> None:
            if self.running.done():
                self.running.result()
            check(len(self.committed) > count, f"no commit in {self.topic}")

        count = len(self.committed)
        eventually(has_committed)

    def verify(self) -> None:
        """Stops, and checks that a committed read returns exactly the committed records."""
        def is_exact() -> None:
            for index in range(PARTITION_COUNT):
                read = self.program.call(
                    "read", topic=self.topic, p=index, isolation="read_committed"
                )
                values = [value for _, value in read["records"]]
                check_equal(values, self.committed, f"the records of {self.topic}-{index}")

        self.stopping.set()
        self.running.result()
        eventually(is_exact)
        print(f"{self.topic} has exactly its {len(self.committed)} committed transactions")

    def close(self) -> None:
        self.stopping.set()
        self.program.close()
