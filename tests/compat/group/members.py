"""Runs each foreign client as a member of a group."""

import json
import re
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from driver import clients
from driver.clients import HERE, TOOLS

STOP_TIMEOUT_S = 60
PYTHON = TOOLS / "venv" / "bin" / "python"
JAVA_ASSIGNORS = {
    "range": "org.apache.kafka.clients.consumer.RangeAssignor",
    "cooperative-sticky": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
}
KCAT_REBALANCE = re.compile(r"% Group \S+ rebalanced \(memberid .*\): (assigned|revoked): (.*)")


def java_command(classpath: str, main: str, *arguments: object) -> list[object]:
    command = clients.Java.command(main, *arguments)
    command[command.index("-cp") + 1] = classpath
    return command


COMMANDS = {
    "java": java_command(f"{TOOLS}/java/*:{TOOLS}/java-member", "Member"),
    "confluent-kafka": [PYTHON, HERE / "confluent" / "member.py"],
    "rdkafka": [TOOLS / "rdkafka", "member"],
    "franz-go": [TOOLS / "franz", "member"],
    "kafka-python": [PYTHON, HERE / "kafka_python" / "member.py"],
    "aiokafka": [PYTHON, HERE / "aiokafka" / "member.py"],
    "kafkajs": ["node", TOOLS / "kafkajs" / "client.js", "member"],
}


@dataclass(frozen=True)
class Kind:
    """A client with a group protocol (`classic` or `consumer`) and an assignor."""

    client: str
    protocol: str
    assignor: str

    def __str__(self) -> str:
        return f"{self.client} {self.protocol} {self.assignor}"

    def properties(self, session_ms: int) -> dict[str, str]:
        common = {"enable.auto.commit": "false", "auto.offset.reset": "earliest"}
        if self.client != "java":
            common["reconnect.backoff.max.ms"] = "1000"
        if self.protocol == "consumer":
            return common | {"group.protocol": "consumer", "group.remote.assignor": self.assignor}
        strategy = JAVA_ASSIGNORS[self.assignor] if self.client == "java" else self.assignor
        return common | {
            "partition.assignment.strategy": strategy,
            "session.timeout.ms": str(session_ms),
            "heartbeat.interval.ms": "500",
        }


@dataclass(frozen=True)
class Options:
    """The input of a `member` program."""

    name: str
    subscribe: list[str]
    pattern: str | None
    properties: dict[str, str]


class Member:
    """A process that appends its events to `events`, and its log to a file beside it."""

    def __init__(self, kind: Kind, options: Options, events: Path) -> None:
        self.kind = kind
        self.name = options.name
        self.log = events.with_name(f"{self.name}.log")
        self.start(options, events)

    def start(self, options: Options, events: Path) -> None:
        with events.open("ab") as output, self.log.open("ab") as log:
            self.process = subprocess.Popen(
                COMMANDS[self.kind.client], stdin=subprocess.PIPE, stdout=output, stderr=log
            )
        with self.process.stdin as given:
            given.write(json.dumps(vars(options)).encode() + b"\n")

    def check_alive(self) -> None:
        if self.process.poll() is not None:
            raise self.failure()

    def failure(self) -> RuntimeError:
        tail = self.log.read_text(errors="replace")[-1500:]
        return RuntimeError(f"{self.name} exited with {self.process.returncode}:\n{tail}")

    def stop(self) -> None:
        self.process.terminate()
        if self.process.wait(STOP_TIMEOUT_S) != 0:
            raise self.failure()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class KcatMember(Member):
    """`kcat -G`, whose output a thread translates into events. It reports no commits."""

    def start(self, options: Options, events: Path) -> None:
        properties = options.properties | {
            "enable.auto.commit": "true", "auto.commit.interval.ms": "200", "log_level": "0",
        }
        command = [
            "kcat", "-E", "-u", "-Z", "-f", "record %t %p %o %T %k %s\n",
            "-b", properties.pop("bootstrap.servers"),
            *(word for key, value in properties.items() for word in ("-X", f"{key}={value}")),
            "-G", properties["group.id"], *options.subscribe,
        ]
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True,
        )
        self.log.touch()
        threading.Thread(target=self.translate, args=(events,), daemon=True).start()

    def translate(self, events: Path) -> None:
        with events.open("ab", buffering=0) as output, self.log.open("a", buffering=1) as log:
            def emit(event: str, topic: str, partition: str, **fields: object) -> None:
                line = {"member": self.name, "event": event, "topic": topic, "p": int(partition)}
                output.write(json.dumps(line | fields).encode() + b"\n")

            for line in self.process.stdout:
                # A kill can leave an incomplete last line.
                if line.startswith("record ") and line.endswith("\n"):
                    _, topic, partition, offset, timestamp, *texts = line[:-1].split(" ", 6)
                    key, value = (None if each == "NULL" else each for each in texts)
                    fields = {"o": int(offset), "t": int(timestamp), "k": key, "v": value}
                    emit("record", topic, partition, **fields)
                elif rebalance := KCAT_REBALANCE.match(line):
                    for topic, partition in re.findall(r"(\S+) \[(\d+)\]", rebalance[2]):
                        emit(rebalance[1], topic, partition)
                elif "Reached end of topic" not in line:
                    log.write(line)
