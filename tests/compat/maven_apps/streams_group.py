"""The exactly-once word count in a streams group (KIP-1071), and kafka-streams-groups on it."""

import random
import subprocess

from driver import kafka
from driver.cluster import eventually
from driver.nodes import Nodes
from driver.records import check, check_equal
from maven_apps import kills
from maven_apps.exact_count import ExactCount
from maven_apps.streams import APPLICATION, CHANGELOG, PARTITION_COUNT

TOOL_TIMEOUT_S = 120
SETTINGS = {
    "group.streams.session.timeout.ms": 10_000,
    "group.streams.min.session.timeout.ms": 10_000,
    "group.streams.heartbeat.interval.ms": 1000,
    "group.streams.min.heartbeat.interval.ms": 1000,
    "group.streams.num.standby.replicas": 1,
}


def check_tool(nodes: Nodes, arguments: str, *expected: str) -> None:
    command = kafka.java("org.apache.kafka.tools.streams.StreamsGroupCommand",
                         "--bootstrap-server", nodes.bootstrap, *arguments.split())
    output = subprocess.check_output(command, text=True, timeout=TOOL_TIMEOUT_S)
    for text in expected:
        check(text in output, f"kafka-streams-groups {arguments} lacks {text!r}:\n{output}")


def check_group(nodes: Nodes, state: str, active_count: int, standby_count: int) -> None:
    body = {"GroupIds": [APPLICATION]}
    groups = [nodes.call("StreamsGroupDescribe", 1, body, each)["Groups"][0]
              for each in nodes.reachable()]
    groups = [each for each in groups if each["ErrorCode"] == 0]
    check_equal([each["GroupState"] for each in groups], [state], "the group's state")
    for role, count in (("ActiveTasks", active_count), ("StandbyTasks", standby_count)):
        tasks = [each for member in groups[0]["Members"] for each in member["Assignment"][role]]
        check_equal(sum(len(each["Partitions"]) for each in tasks), count, role)


class StreamsGroupCount(ExactCount):
    def group_properties(self) -> dict[str, object]:
        return {"group.protocol": "streams"}

    def finish(self) -> None:
        super().finish()
        # There are two subtopologies, of which one has state.
        eventually(lambda: check_group(self.nodes, "Stable", 2 * PARTITION_COUNT, PARTITION_COUNT))
        check_tool(self.nodes, f"--describe --members --group {APPLICATION}", "ACTIVE", "STANDBY")
        check_tool(self.nodes, f"--describe --group {APPLICATION}", "lines", "words-repartition")


def run(nodes: Nodes, rng: random.Random) -> None:
    kills.run(StreamsGroupCount(nodes, rng), rng)
    eventually(lambda: check_group(nodes, "Empty", 0, 0))
    group = f"--group {APPLICATION}"
    check_tool(nodes, "--list --state", APPLICATION, "Empty")
    check_tool(nodes, f"--reset-offsets {group} --input-topic lines --to-earliest --execute",
               "NEW-OFFSET", "lines")
    check_tool(nodes, f"--delete {group} --delete-all-internal-topics", "was successful")
    eventually(lambda: check((CHANGELOG, 0) not in nodes.partitions(), f"{CHANGELOG} remains"))
    print("kafka-streams-groups lists, describes, resets and deletes the group")
