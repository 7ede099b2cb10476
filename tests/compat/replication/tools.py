"""Runs Kafka 4.4's command line tools in one JVM (java/Tools.java)."""

import json
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path

from driver.clients import reference_classpath
from driver.nodes import Nodes
from driver.process import TIMEOUT_S
from driver.records import check
from group.members import java_command

PACKAGE = "org.apache.kafka.tools"
CLASSES = {
    "kafka-topics": f"{PACKAGE}.TopicCommand",
    "kafka-reassign-partitions": f"{PACKAGE}.reassign.ReassignPartitionsCommand",
    "kafka-leader-election": f"{PACKAGE}.LeaderElectionCommand",
    "kafka-metadata-quorum": f"{PACKAGE}.MetadataQuorumCommand",
    "kafka-cluster": f"{PACKAGE}.ClusterTool",
    "kafka-transactions": f"{PACKAGE}.TransactionsCommand",
    "kafka-log-dirs": f"{PACKAGE}.LogDirsCommand",
    "kafka-share-groups": f"{PACKAGE}.consumer.group.ShareGroupCommand",
    "kafka-console-share-consumer": f"{PACKAGE}.consumer.ConsoleShareConsumer",
    "kafka-acls": f"{PACKAGE}.AclCommand",
    "kafka-delegation-tokens": f"{PACKAGE}.DelegationTokenCommand",
    "kafka-configs": f"{PACKAGE}.ConfigCommand",
    "kafka-features": f"{PACKAGE}.FeatureCommand",
    "kafka-get-offsets": f"{PACKAGE}.GetOffsetShell",
    "kafka-delete-records": f"{PACKAGE}.DeleteRecordsCommand",
}


class ToolRunner(ABC):
    def __init__(self, directory: Path, java_options: Sequence[str] = ()) -> None:
        self.directory = directory
        self.transcript = directory / "tools.log"
        command = java_command(reference_classpath(), "Tools")
        command[1:1] = java_options
        with self.transcript.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    @abstractmethod
    def connection_options(self) -> list[str]:
        """Returns the options that connect a tool to the brokers."""

    def run(self, line: str, fails: bool = False) -> str:
        """Runs a command line, checks its exit code and returns its output.

        The line's words are separated by spaces.
        """
        tool, *words = line.split()
        # Only kafka-cluster takes these options after its subcommand.
        position = 1 if tool == "kafka-cluster" else 0
        if not {"--bootstrap-controller", "--bootstrap-server"} & set(words):
            words[position:position] = self.connection_options()
        command = [CLASSES[tool], *words]
        timer = threading.Timer(TIMEOUT_S, self.process.kill)
        timer.start()
        try:
            print(json.dumps(command), file=self.process.stdin, flush=True)
            response = self.process.stdout.readline()
        finally:
            timer.cancel()
        if not response:
            raise RuntimeError(f"no result within {TIMEOUT_S} s from {line}")
        result = json.loads(response)
        shown = f"$ {line}\n{result['output']}exit code {result['code']}\n"
        with self.transcript.open("a") as transcript:
            transcript.write(shown)
        check((result["code"] != 0) == fails, f"unexpected exit code:\n{shown}")
        return result["output"]

    def expect(self, line: str, text: str, fails: bool = False) -> None:
        output = self.run(line, fails)
        check(text in output, f"{line} did not print {text!r}:\n{output}")

    def json_file(self, name: str, content: object) -> str:
        path = self.directory / f"{name}.json"
        path.write_text(json.dumps(content))
        return str(path)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Tools(ToolRunner):
    """Connects to the reachable nodes of a cluster."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes.directory)
        self.nodes = nodes

    def connection_options(self) -> list[str]:
        servers = ",".join(self.nodes[each].address for each in self.nodes.reachable())
        return ["--bootstrap-server", servers]
