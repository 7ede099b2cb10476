"""The shorter scenarios of tests/compat/tiered_storage. Each has its own topics."""

import json
import re
import secrets
from contextlib import closing

from driver import process, wire
from driver.cluster import eventually
from driver.groups import check_code
from driver.nodes import NODE_IDS
from driver.records import check, check_equal
from group.members import Member, Options
from replication.ledger import committed
from replication.load import CONSUMERS, GROUP_SESSION_MS, Lines
from replication.tools import Tools
from tiering.cluster import (
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    LATEST,
    LATEST_TIERED,
    PREFIX,
    TieredNodes,
)
from tiering.numbered import RECORDS_PER_SEGMENT, REMOTE, TIERED, VALUE_SIZE, Numbered, value
from tiering.s3_server import BUCKET
from transaction.programs import CONFLUENT, JAVA, Producer, Program

POSITIONS = {
    "earliest": EARLIEST, "earliest-local": EARLIEST_LOCAL, "latest-tiered": LATEST_TIERED,
    "earliest-pending-upload": EARLIEST_PENDING_UPLOAD,
}
OTHER_CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"


def check_tool_offset(tools: Tools, topic: Numbered, time: object, offset: int) -> None:
    output = tools.run(f"kafka-get-offsets --topic {topic.name} --time {time}")
    found = re.findall(rf"(?m)^{topic.name}:0:(\S+)", output)
    check_equal(found, [str(offset)] if offset >= 0 else [], f"kafka-get-offsets --time {time}")


def wait_for_positions(topic: Numbered, tools: Tools, *expected: int) -> None:
    """Waits for the offset of each of POSITIONS, and checks that the tool prints it too."""
    def are_reached() -> None:
        found = tuple(topic.nodes.offset(topic.partition, each) for each in POSITIONS.values())
        check_equal(found, expected, f"the offsets {list(POSITIONS)}")

    eventually(are_reached)
    for name, offset in zip(POSITIONS, expected, strict=True):
        check_tool_offset(tools, topic, name, offset)


def delete_records(topic: Numbered, tools: Tools, offset: int) -> None:
    """Deletes the records below `offset`, and checks that exactly the others remain."""
    def has_freed_objects() -> None:
        keys = "\n".join(nodes.objects(topic.name))
        base_offsets = {int(each) for each in re.findall(r"/segments/(\d+)-", keys)}
        step = RECORDS_PER_SEGMENT
        expected = set(range(offset // step * step, topic.count // step * step, step))
        check_equal(base_offsets, expected, "the segments in the store")

    nodes = topic.nodes
    partitions = [{"topic": topic.name, "partition": 0, "offset": offset}]
    path = tools.json_file("delete", {"version": 1, "partitions": partitions})
    tools.expect(f"kafka-delete-records --offset-json-file {path}", f"low_watermark: {offset}")
    check_equal(nodes.offset(topic.partition, EARLIEST), offset, "the log start offset")
    check_tool_offset(tools, topic, topic.timestamp(0), offset)
    topic.verify(offset)
    try:
        wire.fetch(nodes[nodes.leader(topic.partition)].address, *topic.partition, offset - 1)
    except wire.Refused as error:
        check(str(error).endswith("error 1"), f"{error}; expected OFFSET_OUT_OF_RANGE")
    else:
        check(False, f"a fetch of the deleted offset {offset - 1} succeeded")
    if nodes.store:
        eventually(has_freed_objects)


def offsets(nodes: TieredNodes, tools: Tools) -> None:
    topic = Numbered(nodes, "offsets", TIERED | {"remote.storage.enable": "false"})
    topic.produce(5)
    wait_for_positions(topic, tools, 0, 0, -1, -1)
    nodes.alter_topic(topic.name, TIERED)
    wait_for_positions(topic, tools, 0, 0, -1, 0)
    topic.produce(50)
    wait_for_positions(topic, tools, 0, 0, 49, 50)
    nodes.alter_topic(topic.name, {"local.retention.bytes": str(20 * VALUE_SIZE)})
    wait_for_positions(topic, tools, 0, 30, 49, 50)
    for number in (0, 9, 10, 17, 29, 30, 54):
        for time in (topic.timestamp(number) - 1, topic.timestamp(number)):
            check_tool_offset(tools, topic, time, number)
    check_tool_offset(tools, topic, topic.timestamp(55), -1)
    check_tool_offset(tools, topic, "max-timestamp", 54)
    topic.verify()
    delete_records(topic, tools, 15)
    wait_for_positions(topic, tools, 15, 30, 49, 50)
    nodes.change_leader(topic.partition)
    wait_for_positions(topic, tools, 15, 30, 49, 50)
    delete_records(topic, tools, 35)
    wait_for_positions(topic, tools, 35, 35, 49, 50)
    delete_records(topic, tools, 52)
    # Kafka keeps reporting the last offset that it uploaded, although the record is deleted.
    wait_for_positions(topic, tools, 52, 52, 49 if nodes.is_kafka else -1, 52)


def queue(nodes: TieredNodes, tools: Tools) -> None:
    topic = Numbered(nodes, "queue", REMOTE)
    topic.produce(35)
    topic.wait_until_remote()
    tools.run(
        "kafka-configs --alter --entity-type groups --entity-name queue"
        " --add-config share.auto.offset.reset=earliest"
    )
    output = tools.run(
        f"kafka-console-share-consumer --topic queue --group queue --max-messages {topic.count}"
    )
    values = [each.encode() for each in re.findall(r"(?m)^[\d.]+$", output)]
    check_equal([each[:9] for each in values], [b"%09d" % at for at in range(35)], "the records")
    check(values == [value(number) for number in range(topic.count)], "a value is corrupt")


def credentials(nodes: TieredNodes, _: Tools) -> None:
    def is_logged() -> None:
        lines = nodes[nodes.leader(topic.partition)].log.read_text(errors="replace").splitlines()
        words = (f"s3://{BUCKET}/{PREFIX}", "SignatureDoesNotMatch", "secret")
        found = [line for line in lines if all(word in line for word in words)]
        check(found, f"no line of the leader's log has {words}")
        print(found[0])

    wrong = secrets.token_hex(20)
    nodes.restart_with({"remote.log.storage.s3.secret.access.key": wrong})
    topic = Numbered(nodes, "credentials", REMOTE)
    topic.produce(25)
    eventually(is_logged)
    topic.produce(10)
    check_equal(nodes.offset(topic.partition, EARLIEST_LOCAL), 0, "the local log start offset")
    check_equal(nodes.objects(topic.name), {}, "the objects")
    topic.verify()
    nodes.check_no_secret(wrong)
    nodes.restart_with({})
    topic.wait_until_remote()
    topic.verify()


def shutdown(nodes: TieredNodes, _: Tools) -> None:
    def has_pending_upload() -> None:
        check(nodes.metrics(leader)["remote_copy_lag_bytes"] > 0, "no upload is pending")

    # A node that waited for its requests would miss the deadline of `stop` by far.
    nodes.restart_with({"remote.log.storage.request.timeout.ms": 3_600_000})
    topic = Numbered(nodes, "shutdown", REMOTE)
    topic.produce(25)
    topic.wait_until_remote()
    leader = nodes.leader(topic.partition)
    with nodes.store.paused():
        topic.produce(20)
        eventually(has_pending_upload)
        # This starts a download.
        check_equal(wire.fetch(nodes[leader].address, *topic.partition, 0), [], "remote batches")
        topic.verify(20)
        nodes.stop(leader)
        topic.produce(10)
        nodes.start(leader)
        eventually(nodes.check_in_sync)
        topic.verify(20)
    topic.wait_until_remote()
    topic.verify()
    nodes.restart_with({})


def delete_topic(nodes: TieredNodes, name: str) -> None:
    response = nodes.call("DeleteTopics", 3, {"TopicNames": [name], "TimeoutMs": 10_000})
    check_code(response["Responses"][0])


def wait_until_empty(nodes: TieredNodes, name: str) -> None:
    eventually(lambda: check_equal(nodes.objects(name), {}, f"the objects of {name}"))


def deletion(nodes: TieredNodes, _: Tools) -> None:
    first, second = topics = [Numbered(nodes, name, REMOTE) for name in ("old", "older")]
    for topic in topics:
        topic.produce(25)
        topic.wait_until_remote()
        check(sum(nodes.objects(topic.name).values()) > 20 * VALUE_SIZE, "objects are missing")
    delete_topic(nodes, first.name)
    wait_until_empty(nodes, first.name)
    second.verify()
    with nodes.store.paused():
        delete_topic(nodes, second.name)
        # No node can finish the deletion from memory.
        for node_id in NODE_IDS:
            nodes[node_id].kill()
        nodes.start(*NODE_IDS)
    wait_until_empty(nodes, second.name)


def consume_in_group(topic: Numbered, client: str, start: int) -> None:
    """Runs a member until it has committed the end. It must begin at `start`."""
    def has_committed() -> None:
        member.check_alive()
        events.extend(map(json.loads, lines.read()))
        commits = [each["o"] for each in events if each["event"] == "committed"]
        check(topic.count in commits, f"{group} has committed {commits[-1:]}, not {topic.count}")

    nodes, group, events = topic.nodes, f"{topic.name}-{client}", []
    kind, own = CONSUMERS[client]
    properties = kind.properties(GROUP_SESSION_MS) | own | nodes.client_properties(client)
    lines = Lines(nodes.directory / f"{group}-{start}.events")
    options = Options(group, [topic.name], None, properties | {"group.id": group})
    member = Member(kind, options, lines.path)
    try:
        eventually(has_committed)
        member.stop()
    finally:
        member.kill()
    read = [(each["o"], each["v"].encode()) for each in events if each["event"] == "record"]
    check_equal([offset for offset, _ in read], list(range(start, topic.count)), group)
    check(all(content == value(offset) for offset, content in read), f"{group} read a wrong value")
    check_equal(committed(nodes, group), {topic.partition: topic.count}, f"offsets of {group}")


def write_transactions(nodes: TieredNodes, topic: str, count: int) -> list[str]:
    """Aborts every other transaction, and waits for the upload. Returns the committed values."""
    nodes.create_topic(topic, count, TIERED | {"local.retention.ms": "1000"})
    with closing(Program(JAVA, nodes.bootstrap, nodes.directory / f"{topic}.log")) as program:
        producer = Producer(program, topic)
        for number in range(10):
            producer.begin_and_send(topic, str(number), count)
            producer.call("abort" if number % 2 else "commit")
    for index in range(count):
        # Each transaction has a record and a marker.
        nodes.wait_for_local_start((topic, index), 20)
    return [str(number) for number in range(0, 10, 2)]


def restore(nodes: TieredNodes, _: Tools) -> None:
    topic = Numbered(nodes, "restored", REMOTE)
    # The records get higher leader epochs than a new topic has.
    for _round in range(2):
        topic.produce(12)
        nodes.change_leader(topic.partition)
    topic.produce(11)
    topic.wait_until_remote()
    payments, payment_partitions = "payments", 2
    values = write_transactions(nodes, payments, payment_partitions)
    nodes.replace_disks(*NODE_IDS, cluster_id=OTHER_CLUSTER_ID)
    eventually(nodes.check_in_sync)
    check_equal(nodes.partitions(), {}, "the partitions of the new cluster")
    for name in (topic.name, payments):
        options = ["-b", nodes.bootstrap, "-r", 3, "--broker-config", nodes[1].properties]
        # The other topic only borrows its objects.
        options += ["--take-over"] if name == topic.name else []
        print(process.run([nodes.binary, "topic", "restore", name, *options]).decode(), end="")
    eventually(nodes.check_in_sync)
    # The active segment was never uploaded.
    topic.count = 30
    bounds = [nodes.offset(topic.partition, each) for each in (EARLIEST, LATEST)]
    check_equal(bounds, [0, topic.count], "the restored offsets")
    topic.verify()
    for client in (JAVA, CONFLUENT):
        with closing(Program(client, nodes.bootstrap, nodes.directory / "restore.log")) as program:
            for index in range(payment_partitions):
                read = program.call("read", topic=payments, p=index, isolation="read_committed")
                check_equal([each for _, each in read["records"]], values, f"{payments}-{index}")
    for client in ("java", "librdkafka"):
        consume_in_group(topic, client, 0)
    topic.produce(25)
    topic.wait_until_remote()
    for client in ("java", "librdkafka"):
        consume_in_group(topic, client, 30)
    nodes.change_leader(topic.partition)
    topic.verify()
    delete_topic(nodes, topic.name)
    wait_until_empty(nodes, topic.name)
