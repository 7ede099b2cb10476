"""Runs Kafka's command line tools in one JVM (java/Tools.java)."""

import json
import subprocess
import threading

from driver.clients import TOOLS
from driver.nodes import Nodes
from driver.process import TIMEOUT_S
from driver.records import check
from group.members import java_command

CLASSES = {
    "kafka-topics": "TopicCommand",
    "kafka-reassign-partitions": "reassign.ReassignPartitionsCommand",
    "kafka-leader-election": "LeaderElectionCommand",
    "kafka-metadata-quorum": "MetadataQuorumCommand",
    "kafka-cluster": "ClusterTool",
    "kafka-transactions": "TransactionsCommand",
    "kafka-log-dirs": "LogDirsCommand",
}


class Tools:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.transcript = nodes.directory / "tools.log"
        classpath = f"{TOOLS}/java/*:{TOOLS}/kafka/*:{TOOLS}/java-member"
        with self.transcript.open("ab") as log:
            self.process = subprocess.Popen(
                java_command(classpath, "Tools"), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                stderr=log, text=True,
            )

    def run(self, line: str, fails: bool = False) -> str:
        """Runs a command line on the reachable nodes, checks its exit code and returns its output.

        The line's words are separated by spaces.
        """
        tool, *words = line.split()
        servers = ",".join(self.nodes[each].address for each in self.nodes.reachable())
        # Only kafka-cluster takes this option after its subcommand.
        position = 1 if tool == "kafka-cluster" else 0
        words[position:position] = ["--bootstrap-server", servers]
        command = [f"org.apache.kafka.tools.{CLASSES[tool]}", *words]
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
        path = self.nodes.directory / f"{name}.json"
        path.write_text(json.dumps(content))
        return str(path)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
