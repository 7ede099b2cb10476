"""Runs the round trip programs of Java, librdkafka, franz-go and kafka-python.

Each input line is a JSON object with `properties`, `topic`, `group` and `value`. The program
produces the value, and consumes in the group until it finds it. It then prints an object whose
`error` is empty or describes the client's failure. Java also takes `producer_metric` and
`consumer_metric`, and keeps producing or consuming until that metric is positive.
"""

import json
import subprocess
import threading
import time
from pathlib import Path

from driver.clients import HERE, TOOLS, reference_classpath
from driver.process import TIMEOUT_S
from group.members import PYTHON, java_command
from secure.settings import Login
from secure.tokens import Provider

COMMANDS = {
    # The OAuth login needs jose4j, which comes with the broker.
    "java": java_command(reference_classpath(), "RoundTrip"),
    "librdkafka": [PYTHON, HERE / "confluent" / "round_trip.py"],
    "franz-go": [TOOLS / "franz", "round-trip"],
    "kafka-python": [PYTHON, HERE / "kafka_python" / "round_trip.py"],
}


class Program:
    def __init__(self, name: str, directory: Path, provider: Provider) -> None:
        self.name = name
        self.count = 0
        self.log = directory / f"{name}.log"
        program, *arguments = COMMANDS[name]
        options = [provider.java_option] if name == "java" else []
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [program, *options, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                stderr=log, text=True,
            )

    def round_trip(self, address: str, login: Login, topic: str, value: str, **more: str) -> str:
        """Returns the client's error, or an empty string. The group's name begins with `topic`."""
        self.count += 1
        properties = login.java() if self.name == "java" else login.librdkafka()
        options = {
            "properties": properties | {"bootstrap.servers": address}, "topic": topic,
            "group": f"{topic}-{self.count}", "value": value, **more,
        }
        timer = threading.Timer(TIMEOUT_S, self.process.kill)
        timer.start()
        start = time.monotonic()
        try:
            print(json.dumps(options), file=self.process.stdin, flush=True)
            response = self.process.stdout.readline()
        finally:
            timer.cancel()
        if not response:
            tail = self.log.read_text(errors="replace")[-1500:]
            raise RuntimeError(f"no result from {self.name} for {value[:80]}:\n{tail}")
        with self.log.open("a") as log:
            log.write(f"{time.monotonic() - start:.1f} s {value[:80].strip()}: {response}")
        return json.loads(response)["error"]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
