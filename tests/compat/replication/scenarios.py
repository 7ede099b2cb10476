"""The scenarios of tests/compat/cluster_tools. Each begins and ends with all nodes in sync."""

import json
import re
from pathlib import Path

from confluent_kafka import Consumer, Producer

from driver import kafka, reader
from driver.cluster import TIMEOUT_S, eventually
from driver.nodes import NODE_IDS, Nodes, PartitionState
from driver.records import check, check_equal
from replication.checker import check_replicas, read_to
from replication.tools import Tools

RECORD_SIZE = 10_000
# Bytes per second. At this rate, the throttled move would take minutes.
THROTTLE = 10_000
PARTITION_ROW = re.compile(r"Partition: (\d+)\s+Leader: (\w+)\s+Replicas: (\S+)\s+Isr: ([\d,]*)")


def ids(text: str) -> list[int]:
    return [int(each) for each in re.findall(r"\d+", text)]


def describe(tools: Tools, topic: str, option: str = "") -> list[PartitionState]:
    rows = PARTITION_ROW.findall(tools.run(f"kafka-topics --describe --topic {topic} {option}"))
    return [
        PartitionState(-1 if leader == "none" else int(leader), ids(replicas), set(ids(isr)))
        for _, leader, replicas, isr in rows
    ]


def wait_for_state(tools: Tools, topic: str, expected: PartitionState) -> None:
    """Waits until every running node, and then kafka-topics, reports this state of partition 0."""
    def is_reported() -> None:
        for node_id in tools.nodes.reachable():
            state = tools.nodes.partitions(node_id).get((topic, 0))
            check_equal(state, expected, f"{topic} on node {node_id}")
        check_equal(describe(tools, topic), [expected], f"kafka-topics --describe of {topic}")

    eventually(is_reported)


def create(tools: Tools, topic: str, replicas: list[int], options: str = "") -> None:
    assignment = ":".join(map(str, replicas))
    tools.run(f"kafka-topics --create --topic {topic} --replica-assignment {assignment} {options}")
    wait_for_state(tools, topic, PartitionState(replicas[0], replicas, set(replicas)))


def produce(nodes: Nodes, topic: str, label: str, count: int) -> list[bytes]:
    values = [f"{label} {number}".ljust(RECORD_SIZE).encode() for number in range(count)]
    results = []
    producer = Producer({
        "bootstrap.servers": nodes.bootstrap, "enable.idempotence": True, "log_level": 0,
        "batch.size": 10 * RECORD_SIZE,
    })
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda e, _: results.append(e))
    producer.flush(TIMEOUT_S)
    check_equal(results, [None] * count, f"delivery errors of {topic}")
    return values


def check_content(nodes: Nodes, topic: str, values: list[bytes]) -> None:
    """Checks that partition 0 holds exactly these values, on all of its replicas."""
    end = len(values)
    eventually(lambda: check_equal(nodes.high_watermark((topic, 0)), end, f"end of {topic}"))
    consumer = reader.by_assignment(nodes.bootstrap)
    found = [message.value() for message in read_to(consumer, topic, [end])]
    consumer.close()
    check_equal(found, values, f"records of {topic}")
    check_replicas(nodes, (topic, 0))


def topics(nodes: Nodes, tools: Tools) -> None:
    """kafka-topics creates, extends, describes and deletes a replicated topic."""
    def is_balanced(count: int) -> None:
        states = describe(tools, "plain")
        check_equal([each.isr for each in states], [set(NODE_IDS)] * count, "ISRs")
        leaders = sorted(each.leader for each in states)
        check_equal(leaders, sorted(NODE_IDS * (count // len(NODE_IDS))), "leaders")

    tools.run("kafka-topics --create --topic plain --partitions 3 --replication-factor 3")
    eventually(lambda: is_balanced(3))
    tools.run("kafka-topics --alter --topic plain --partitions 6")
    eventually(lambda: is_balanced(6))
    check_equal(describe(tools, "plain", "--under-replicated-partitions"), [], "under-replicated")
    tools.expect(
        "kafka-topics --create --topic wide --replication-factor 4",
        "InvalidReplicationFactorException", fails=True,
    )
    tools.expect(
        "kafka-topics --create --topic nowhere --replica-assignment 1:9",
        "InvalidReplicaAssignmentException", fails=True,
    )
    tools.run("kafka-topics --delete --topic plain")
    eventually(lambda: check("plain" not in tools.run("kafka-topics --list"), "plain is listed"))
    eventually(lambda: check_equal(list(nodes.directory.glob("*/*/plain-?")), [], "directories"))


def plan(tools: Tools, topic: str, replicas: list[int], **more: object) -> str:
    """Returns the start of a kafka-reassign-partitions command that moves partition 0."""
    partition = {"topic": topic, "partition": 0, "replicas": replicas, **more}
    return with_plan(tools, {"version": 1, "partitions": [partition]})


def with_plan(tools: Tools, content: object) -> str:
    return f"kafka-reassign-partitions --reassignment-json-file {tools.json_file('plan', content)}"


def verify(tools: Tools, command: str) -> None:
    """Repeats --verify until it finds the moves complete and removes the throttles."""
    def is_complete() -> None:
        output = tools.run(f"{command} --verify")
        is_done = "is completed" in output and "Clearing broker-level throttles" in output
        check(is_done and "rather than" not in output, f"--verify printed {output}")

    eventually(is_complete)


def reassignment(nodes: Nodes, tools: Tools) -> None:
    """kafka-reassign-partitions generates, throttles, lists, cancels and completes a move."""
    create(tools, "moved", [1, 2])
    values = produce(nodes, "moved", "before", 500)
    selection = tools.json_file("topics", {"version": 1, "topics": [{"topic": "moved"}]})
    output = tools.run(
        f"kafka-reassign-partitions --generate --topics-to-move-json-file {selection}"
        " --broker-list 2,3"
    )
    current, proposed = (json.loads(line) for line in output.splitlines() if line.startswith("{"))
    check_equal(current["partitions"][0]["replicas"], [1, 2], "current replicas")
    target = proposed["partitions"][0]["replicas"]
    check_equal(sorted(target), [2, 3], "proposed replicas")
    command = with_plan(tools, proposed)
    tools.expect(f"{command} --execute --throttle {THROTTLE}", "Successfully started")
    values += produce(nodes, "moved", "during", 10)
    tools.expect("kafka-reassign-partitions --list", "adding: 3. removing: 1.")
    tools.expect(f"{command} --verify", "is still in progress")
    tools.expect(f"{command} --cancel", "Successfully cancelled")
    tools.expect("kafka-reassign-partitions --list", "No partition reassignments found")

    def is_restored() -> None:
        (state,) = describe(tools, "moved")
        check_equal((sorted(state.replicas), state.isr), ([1, 2], {1, 2}), "after --cancel")

    eventually(is_restored)
    tools.expect(f"{command} --execute --throttle {THROTTLE}", "Successfully started")
    tools.run(f"{command} --execute --additional --throttle {1 << 30}")
    verify(tools, command)
    wait_for_state(tools, "moved", PartitionState(target[0], target, {2, 3}))
    check_content(nodes, "moved", values)
    removed = nodes[1].log_dirs[0].parent
    eventually(lambda: check_equal(list(removed.glob("*/moved-0")), [], "the removed replica"))
    description = "kafka-topics --describe --topic moved"
    eventually(lambda: check("throttled" not in tools.run(description), "a throttle remains"))


def reported_log_dirs(tools: Tools, topic: str) -> dict[int, list[Path]]:
    output = tools.run(f"kafka-log-dirs --describe --topic-list {topic}")
    return {
        each["broker"]: [Path(found["logDir"]) for found in each["logDirs"] if found["partitions"]]
        for each in json.loads(output.splitlines()[-1])["brokers"]
    }


def log_dirs(nodes: Nodes, tools: Tools) -> None:
    """kafka-reassign-partitions moves a leader and a follower to other log directories."""
    create(tools, "disks", [1, 2])
    values = produce(nodes, "disks", "before", 100)
    before = reported_log_dirs(tools, "disks")
    after = {each: list(set(nodes[each].log_dirs) - set(before[each])) for each in (1, 2)}
    command = plan(tools, "disks", [1, 2], log_dirs=[str(path) for (path,) in after.values()])
    tools.run(f"{command} --execute --replica-alter-log-dirs-throttle {1 << 30}")
    values += produce(nodes, "disks", "during", 10)
    verify(tools, command)
    check_equal(reported_log_dirs(tools, "disks"), after | {3: []}, "log directories")
    values += produce(nodes, "disks", "after", 10)
    eventually(nodes.check_in_sync)
    check_content(nodes, "disks", values)


def preferred_election(nodes: Nodes, tools: Tools) -> None:
    """kafka-leader-election moves leadership to the first replica."""
    create(tools, "preferred", [1, 2, 3])
    values = produce(nodes, "preferred", "before", 10)
    tools.run(f"{plan(tools, 'preferred', [3, 1, 2])} --execute")
    wait_for_state(tools, "preferred", PartitionState(1, [3, 1, 2], {1, 2, 3}))
    command = "kafka-leader-election --election-type preferred --topic preferred --partition"
    tools.expect(f"{command} 0", "Successfully completed leader election (PREFERRED)")
    wait_for_state(tools, "preferred", PartitionState(3, [3, 1, 2], {1, 2, 3}))
    tools.expect(f"{command} 0", "Valid replica already elected")
    tools.expect(f"{command} 1", "UnknownTopicOrPartitionException", fails=True)
    tools.run("kafka-leader-election --election-type preferred --all-topic-partitions")
    check_content(nodes, "preferred", values + produce(nodes, "preferred", "after", 10))


def follower_fetch(nodes: Nodes, tools: Tools) -> None:
    """A librdkafka consumer with `client.rack` reads from the follower in its rack."""
    create(tools, "racks", [1, 2, 3])
    values = produce(nodes, "racks", "near", 50)
    received: dict[int, int] = {}

    def count_bytes(statistics: str) -> None:
        brokers = json.loads(statistics)["brokers"].values()
        received.update({each["nodeid"]: each["rxbytes"] for each in brokers})

    def has_counted() -> None:
        consumer.poll(0)
        check(sum(received.values()) > size, f"statistics show only {received}")

    size = len(values) * RECORD_SIZE
    consumer = Consumer({
        "bootstrap.servers": nodes.bootstrap, "group.id": "unused", "client.rack": "rack-3",
        "enable.auto.commit": False, "statistics.interval.ms": 100, "stats_cb": count_bytes,
    })
    found = [message.value() for message in read_to(consumer, "racks", [len(values)])]
    eventually(has_counted)
    consumer.close()
    check_equal(found, values, "records")
    check(received.get(3, 0) > size, f"bytes received by broker: {received}")


def quorum_status(tools: Tools) -> dict[str, str]:
    lines = tools.run("kafka-metadata-quorum describe --status").splitlines()
    return {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}


def voters(tools: Tools) -> dict[int, str]:
    """Returns the directory ID of each voter."""
    return {
        each["id"]: each.get("directoryId")
        for each in json.loads(quorum_status(tools)["CurrentVoters"])
    }


def quorum(nodes: Nodes, tools: Tools) -> None:
    """kafka-metadata-quorum describes the quorum, removes a voter and adds it again."""
    def has_roles(observer: int | None) -> None:
        leader = nodes.quorum_leader()
        status = quorum_status(tools)
        check_equal(status["ClusterId"], kafka.CLUSTER_ID, "ClusterId")
        check_equal(status["LeaderId"], str(leader), "LeaderId")
        check(int(status["HighWatermark"]) > 0, f"the status is {status}")
        check_equal(set(voters(tools)), set(NODE_IDS) - {observer}, "voters")
        _, *rows = tools.run("kafka-metadata-quorum describe --replication").splitlines()
        found = sorted((int(row.split()[0]), row.split()[-1]) for row in rows)
        roles = dict.fromkeys(NODE_IDS, "Follower") | {leader: "Leader", observer: "Observer"}
        check_equal(found, [(each, roles[each]) for each in NODE_IDS], "roles")

    eventually(lambda: has_roles(None))
    before = voters(tools)
    follower = max(set(NODE_IDS) - {nodes.quorum_leader()})
    remove = (
        f"kafka-metadata-quorum remove-controller --controller-id {follower}"
        f" --controller-directory-id={before[follower]}"
    )
    add = f"kafka-metadata-quorum --command-config {nodes[follower].properties} add-controller"
    tools.expect(add, "DuplicateVoterException", fails=True)
    direct = f"--bootstrap-controller {nodes[follower].controller} remove-controller --unregister"
    tools.expect(remove.replace("remove-controller", direct), "Unregistered KRaft controller")
    eventually(lambda: has_roles(follower))
    create(tools, "two-voters", [follower])
    tools.expect(remove, "VoterNotFoundException", fails=True)
    # The leader rejects a voter that has not caught up.
    eventually(lambda: tools.expect(add, f"Added controller {follower}"))
    eventually(lambda: has_roles(None))
    check_equal(voters(tools), before, "voters")


def registered(tools: Tools) -> dict[int, str]:
    """Returns whether each registered broker is `fenced` or `unfenced`."""
    _, *rows = tools.run("kafka-cluster list-endpoints --include-fenced-brokers").splitlines()
    return {int(row.split()[0]): row.split()[-2] for row in rows}


def unclean_election(nodes: Nodes, tools: Tools) -> None:
    """kafka-leader-election elects a stale replica, and kafka-cluster unregisters the old leader.

    That broker then registers again and truncates the records that the new leader lacks.
    """
    create(tools, "unclean", [2, 3], "--config min.insync.replicas=1")
    kept = produce(nodes, "unclean", "kept", 10)
    nodes.stop(3)
    shrunk = PartitionState(2, [2, 3], {2})
    wait_for_state(tools, "unclean", shrunk)
    for option in ("--under-replicated-partitions", "--at-min-isr-partitions"):
        check_equal(describe(tools, "unclean", option), [shrunk], option)
    produce(nodes, "unclean", "lost", 10)
    nodes[2].kill()
    nodes.start(3)

    def is_offline() -> None:
        states = describe(tools, "unclean", "--unavailable-partitions")
        check_equal([each.leader for each in states], [-1], "leaders of unavailable partitions")
        check_equal(registered(tools), {1: "unfenced", 2: "fenced", 3: "unfenced"}, "brokers")

    eventually(is_offline)
    command = "kafka-leader-election --topic unclean --partition 0 --election-type"
    tools.expect(f"{command} preferred", "PreferredLeaderNotAvailableException", fails=True)
    tools.expect(f"{command} unclean", "Successfully completed leader election (UNCLEAN)")
    wait_for_state(tools, "unclean", PartitionState(3, [2, 3], {3}))
    kept += produce(nodes, "unclean", "new", 5)
    tools.expect("kafka-cluster cluster-id", kafka.CLUSTER_ID)
    tools.expect("kafka-cluster unregister --id 2", "Broker 2 is no longer registered")
    eventually(lambda: check_equal(set(registered(tools)), {1, 3}, "registered brokers"))
    nodes.start(2)
    eventually(nodes.check_in_sync)
    check_content(nodes, "unclean", kept)


ALL = (topics, reassignment, log_dirs, preferred_election, follower_fetch, quorum, unclean_election)
