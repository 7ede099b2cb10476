"""Scenarios of tests/compat/cluster_tools: cordons, loggers, connection quotas and controllers."""

import json

from driver import kafka
from driver.cluster import eventually
from driver.nodes import NODE_IDS, Nodes
from driver.records import check, check_equal
from replication.scenarios import THROTTLE, create, plan, produce, reported_log_dirs, verify
from replication.tools import Tools
from secure import settings
from secure.cluster import NODE, SecuredNodes

INVALID_REPLICATION_FACTOR = 38


def check_creation(nodes: Nodes, code: int) -> None:
    """Checks the result of validating a topic that needs every broker."""
    topic = {"Name": "trial", "NumPartitions": 1, "ReplicationFactor": len(NODE_IDS)}
    response = nodes.call("CreateTopics", 4, {"Topics": [topic], "ValidateOnly": True})
    check_equal(response["Topics"][0]["ErrorCode"], code, "the error of CreateTopics")


def cordon(nodes: Nodes, tools: Tools) -> None:
    """kafka-configs cordons one log directory, and then a whole broker."""
    alter = "kafka-configs --entity-type brokers --entity-name 3 --alter"
    first, second = nodes[3].log_dirs

    def is_cordoned() -> None:
        results = nodes.call("DescribeLogDirs", 5, {"Topics": []}, 3)["Results"]
        found = [each["LogDir"] for each in results if each["IsCordoned"]]
        check_equal(found, [str(first)], "cordoned directories")

    tools.expect(f"{alter} --add-config cordoned.log.dirs=/other", "InvalidRequest", fails=True)
    tools.run(f"{alter} --add-config cordoned.log.dirs={first}")
    eventually(is_cordoned)
    create(tools, "cordoned", [3])
    eventually(lambda: check_equal(reported_log_dirs(tools, "cordoned")[3], [second], "directory"))
    tools.run(f"{alter} --add-config cordoned.log.dirs=*")
    eventually(lambda: check_creation(nodes, INVALID_REPLICATION_FACTOR))
    command = "kafka-topics --create --topic rejected --replica-assignment 3"
    tools.expect(command, "all its log directories are cordoned", fails=True)
    tools.run(f"{alter} --delete-config cordoned.log.dirs")
    eventually(lambda: check_creation(nodes, 0))


def generate_while_draining(nodes: Nodes, tools: Tools) -> None:
    """--generate ignores a cordon, and counts a moving partition's old and new replicas."""
    alter = "kafka-configs --entity-type brokers --entity-name 1 --alter"
    selection = tools.json_file("topics", {"version": 1, "topics": [{"topic": "drained"}]})
    generate = f"kafka-reassign-partitions --generate --topics-to-move-json-file {selection}"

    def proposes(*brokers: int) -> None:
        output = tools.run(f"{generate} --broker-list {','.join(map(str, brokers))}")
        _, proposed = (json.loads(line) for line in output.splitlines() if line.startswith("{"))
        check_equal(sorted(proposed["partitions"][0]["replicas"]), [*brokers], "proposed replicas")

    create(tools, "drained", [1, 2])
    produce(nodes, "drained", "before", 500)
    tools.run(f"{alter} --add-config cordoned.log.dirs=*")
    eventually(lambda: check_creation(nodes, INVALID_REPLICATION_FACTOR))
    proposes(2, 3)
    proposes(1, 3)
    command = plan(tools, "drained", [3, 2])
    tools.run(f"{command} --execute --throttle {THROTTLE}")
    eventually(lambda: proposes(1, 2, 3))
    error = "The target replication factor of 3 cannot be reached"
    eventually(lambda: tools.expect(f"{generate} --broker-list 2,3", error, fails=True))
    tools.run(f"{command} --execute --additional --throttle {1 << 30}")
    verify(tools, command)
    eventually(lambda: proposes(2, 3))
    tools.run(f"{alter} --delete-config cordoned.log.dirs")
    eventually(lambda: check_creation(nodes, 0))


def connection_quotas(nodes: Nodes, tools: Tools) -> None:
    """kafka-configs sets, describes and deletes the quota of an address."""
    command, key = "kafka-configs --ip 127.0.0.9", "connection_creation_rate"
    tools.run(f"{command} --alter --add-config {key}=7")
    eventually(lambda: tools.expect(f"{command} --describe", f"'127.0.0.9' are {key}=7.0"))
    eventually(lambda: tools.run(f"{command} --alter --delete-config {key}"))
    eventually(lambda: check(key not in tools.run(f"{command} --describe"), "the quota remains"))


def loggers(nodes: Nodes, tools: Tools) -> None:
    """kafka-configs changes the log level of one broker."""
    command = "kafka-configs --entity-type broker-loggers --entity-name"
    tools.run(f"{command} 2 --alter --add-config root=WARN")
    tools.expect(f"{command} 2 --describe", "root=WARN")
    tools.expect(f"{command} 1 --describe", "root=INFO")
    tools.run(f"{command} 2 --alter --add-config root=INFO")


def controller_options(nodes: Nodes, user: str) -> str:
    """Returns the options that connect a tool to a controller that does not lead."""
    follower = min(set(NODE_IDS) - {nodes.quorum_leader()})
    options = f"--bootstrap-controller {nodes[follower].controller}"
    if not isinstance(nodes, SecuredNodes):
        return options
    identity = nodes.authority.issue(f"{user}-tool", [])
    login = settings.Login(nodes.authority.certificate, identity, nodes.mechanism, user)
    timeouts = dict.fromkeys(("default.api.timeout.ms", "request.timeout.ms"), "10000")
    path = settings.write(nodes.directory / f"{user}.properties", login.java() | timeouts)
    return f"{options} --command-config {path}"


def controllers(nodes: Nodes, tools: Tools) -> None:
    """The quorum, features, cluster and configs tools work with --bootstrap-controller."""
    options = controller_options(nodes, NODE)
    lines = tools.run(f"kafka-metadata-quorum {options} describe --status").splitlines()
    status = dict(line.split(":", 1) for line in lines)
    voters = {each["id"] for each in json.loads(status["CurrentVoters"])}
    check_equal(voters, set(NODE_IDS), "voters")
    tools.expect(f"kafka-features {options} describe", "Feature: metadata.version")
    upgrade = f"kafka-features {options} upgrade --feature group.version=1"
    tools.expect(upgrade, "group.version was upgraded to 1")
    tools.expect(f"kafka-cluster cluster-id {options}", kafka.CLUSTER_ID)
    _, *rows = tools.run(f"kafka-cluster list-endpoints {options}").splitlines()
    found = {int(words[0]): ":".join(words[1:3]) for words in map(str.split, rows)}
    check_equal(found, {each: nodes[each].controller for each in NODE_IDS}, "endpoints")
    unregister = f"kafka-cluster unregister-controller {options} --id 9"
    tools.expect(unregister, "is not currently registered", fails=True)
    tools.expect(f"kafka-configs {options} --broker-logger 3 --describe", "root=INFO")
    if isinstance(nodes, SecuredNodes):
        # The Java client keeps asking for the controllers if it is not authorized.
        error = "Authentication failed" if nodes.mechanism else "Timed out waiting for a node"
        stranger = controller_options(nodes, "guest")
        tools.expect(f"kafka-cluster cluster-id {stranger}", error, fails=True)


ALL = (cordon, generate_while_draining, connection_quotas, loggers, controllers)
