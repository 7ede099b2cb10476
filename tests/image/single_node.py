"""One container, started by hand or by Testcontainers."""

import re
import sys
from pathlib import Path

from engine import (
    DEADLINE_S,
    HERE,
    IMAGE,
    INSTALLED,
    ROOT,
    Word,
    attempt,
    background,
    build,
    logs,
    output,
    podman,
    read,
    round_trip,
    wait_for,
    wait_for_log,
)

SERVER = "127.0.0.1:9092"
RELEASE_0_5 = "b1561e0"


def start(*options: str, image: str = IMAGE) -> None:
    podman("run", "-d", "--name=node", "-p", f"{SERVER}:9092", *options, image)
    wait_for_log("node")


def stop() -> None:
    podman("stop", "-t", "60", "node")
    assert podman("wait", "node") == "0"
    podman("rm", "node")


def host_and_neighbour() -> None:
    podman("network", "create", "neighbours")
    start("--network=neighbours")
    assert "epoll" in logs("node")
    assert " at localhost:9092" in output("kcat", "-b", SERVER, "-L")
    round_trip(SERVER)
    consume = "consume -b node:9092 -t records -o beginning -e".split()
    assert podman("run", "--rm", "--network=neighbours", IMAGE, *consume) == "first"


def io_uring() -> None:
    profile = f"--security-opt=seccomp={ROOT}/tuning/seccomp.json"
    start(profile, "-eKAFKA_IO_DRIVER=io_uring", "--cap-drop=ALL", "--read-only")
    round_trip(SERVER)
    stop()


def commands() -> None:
    run = ("run", "--rm", "--network=none")
    assert podman(*run, IMAGE, "--version").startswith("ringlog ")
    assert len(podman(*run, IMAGE, "kafka-storage", "random-uuid")) == 22
    assert "ringlog top" in podman(*run, "-v/bin/true:/usr/bin/top:ro", IMAGE, "top", "--help")
    for command, message in [
        ("/opt/kafka/bin/kafka-acls.sh", "kafka-acls.sh is not supported"),
        ("kafka-cluster.sh unregister", "kafka-cluster.sh unregister is not supported"),
        ("/opt/kafka/bin/kafka-topics.sh --list --zookeeper z", "'--zookeeper'"),
        ("/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:1", "localhost"),
    ]:
        result = attempt("podman", *run, IMAGE, *command.split())
        assert result.returncode != 0 and message in result.stderr, result


def layout() -> None:
    """Uses the paths, owners and working directory that files for Kafka's images rely on."""
    start()
    for command in [
        "opt/kafka/bin/kafka-cluster.sh cluster-id",
        "/opt/bitnami/kafka/bin/kafka-topics.sh --list",
        "/usr/bin/kafka-broker-api-versions",
        "kafka-consumer-groups.sh --list",
        "kafka-topics --list --command-config etc/ringlog/server.properties",
    ]:
        podman("exec", "node", "sh", "-c", f"{command} --bootstrap-server localhost:9092")
    for directory in [
        "/opt/kafka",
        "/etc/kafka/docker",
        "/etc/kafka/secrets",
        "/mnt/shared/config",
    ]:
        podman("exec", "node", "sh", "-c", f": >{directory}/new")
    assert podman("exec", "node", "sh", "-c", "echo $PWD") == "/"
    users = podman("exec", "node", "cut", "-d:", "-f1,3", "/etc/passwd").split()
    assert users[-2:] == ["ringlog:10001", "appuser:1000"]


def windows_checkout() -> None:
    """Git for Windows converts the line ends of a checkout unless the attributes prevent it."""
    git = ("git", "-C", ROOT, "-c", "core.autocrlf=true")
    for name in [
        "packaging/image/run",
        "packaging/pgo/with",
        "packaging/pgo/trained-with",
        "packaging/pgo/ringlog.profdata",
        "tests/data/format-4-large/meta.properties",
    ]:
        output(*git, "checkout-index", f"--prefix={Path.cwd()}/windows/", name)
        stored = output(*git, "rev-parse", f":{name}")
        assert output("git", "hash-object", "--no-filters", f"windows/{name}") == stored, name


def users_in_group_0() -> None:
    volume = "-vkafka:/var/lib/kafka/data"
    for user in ["1000680000", "1000"]:
        start(f"--user={user}:0", volume, "-eKAFKA_LOG_DIRS=/var/lib/kafka/data")
        round_trip(SERVER, record=user)
        assert read(SERVER)[0] == "1000680000"
        stop()
    start("--user=1001:0", volume)
    assert "set KAFKA_LOG_DIRS=/var/lib/kafka/data" in logs("node")


def mounted_configuration() -> None:
    file = Path("mounted.properties").resolve()
    file.write_text("node.id=7\n")
    start(f"-v{file}:/mnt/shared/config/server.properties:ro")
    round_trip(SERVER)
    assert "node.id=7" in podman("exec", "node", "cat", "/var/lib/ringlog/meta.properties")


def earlier_volume() -> None:
    """The image of 0.5.0 creates the volume, which gets the files of a killed broker of 0.5.0."""
    build("localhost/0.5", output("git", "-C", ROOT, "show", f"{RELEASE_0_5}:Dockerfile"), {})
    sample, volume = ROOT / "tests/data/format-4-large", "-vearlier:/var/lib/ringlog"
    copy = ("--entrypoint=cp", "localhost/0.5", "-r", "/sample/.", ".")
    podman("run", "--rm", "--network=none", volume, f"-v{sample}:/sample:ro", *copy)
    start(volume)
    (cluster_id,) = re.findall(r"cluster.id=(.*)", (sample / "meta.properties").read_text())
    assert f"cluster {cluster_id}," in logs("node")
    assert read(SERVER, "-f", "%o\n", topic="t") == ["0", "1", "2"]
    round_trip(SERVER)
    stop()


def kafka_tools() -> None:
    """Compares the scripts with Kafka's own tools, which `tests/compat/install kafka` provides."""
    start()
    classes = {
        "broker-api-versions": "BrokerApiVersionsCommand",
        "cluster": "ClusterTool",
        "console-consumer": "consumer.ConsoleConsumer",
        "console-producer": "ConsoleProducer",
        "consumer-groups": "consumer.group.ConsumerGroupCommand",
        "topics": "TopicCommand",
    }
    lines = "a:1\r\nb:\nc:-\n"
    settings = ["parse.key=true", "key.separator=:", "null.marker=-"]
    reader = " ".join(f"--reader-property {it}" for it in settings)
    names = ["key", "headers", "offset", "partition"]
    fields = " ".join(f"--formatter-property print.{it}=true" for it in names)
    java = ("java", "-XX:TieredStopAtLevel=1", "-cp", f"{ROOT}/target/compat/kafka/*")

    def words(text: str) -> list[str]:
        # Topic IDs are random, and the order of the settings is that of a hash map.
        text = re.sub(r"TopicId: \S+|N/A|.*UNSUPPORTED.*|.*no active.*|ours|kafkas", "", text)
        return sorted(text.replace(",", " ").split())

    for line in [
        "topics --create --topic NAME --partitions 2 --config retention.ms=7",
        "topics --create --topic NAME --if-not-exists",
        "topics --describe --topic NAME",
        "topics --list",
        "topics --create --topic NAME-lines",
        f"console-producer --topic NAME-lines {reader}",
        "console-consumer --topic NAME-lines --group NAME --from-beginning --max-messages 2",
        f"console-consumer --topic NAME-lines --partition 0 --offset 1 --max-messages 2 {fields}",
        "consumer-groups --describe --group NAME",
        "consumer-groups --describe --group NAME --state",
        "consumer-groups --reset-offsets --group NAME --all-topics --shift-by -1 --execute",
        "consumer-groups --delete --group NAME",
        "cluster cluster-id",
        "topics --delete --topic NAME",
        "broker-api-versions",
    ]:
        tool, _, options = f"{line} --bootstrap-server localhost:9092".partition(" ")
        script, main = f"/opt/kafka/bin/kafka-{tool}.sh", f"org.apache.kafka.tools.{classes[tool]}"
        ours = podman(
            "exec", "-i", "node", script, *options.replace("NAME", "ours").split(), stdin=lines
        )
        kafkas = output(*java, main, *options.replace("NAME", "kafkas").split(), stdin=lines)
        assert words(ours) == words(kafkas), f"{line}:\n{ours}\n{kafkas}"
        assert "--list" not in line or ours == kafkas


def module(*command: Word) -> None:
    def addresses() -> list[str]:
        assert process.poll() is None, "the module has failed"
        return re.findall(r"(?m)^bootstrap (\S+)\n", Path("module.log").read_text())

    with background("module.log", *command) as process:
        wait_for("the module's container", addresses)
        round_trip(addresses()[0])
        process.communicate(timeout=DEADLINE_S)
        assert process.returncode == 0


def python() -> None:
    script = HERE / "modules/python/start.py"
    for mode in ["default", "kraft"]:
        module("env", f"PYTHONPATH={INSTALLED}/python", sys.executable, script, IMAGE, mode)


def node() -> None:
    module("node", INSTALLED / "node/start.mjs", IMAGE)


def java() -> None:
    source = HERE / "modules/java/Start.java"
    module("java", "-XX:TieredStopAtLevel=1", "-cp", f"{INSTALLED}/java/*", source, IMAGE)


def go() -> None:
    module(INSTALLED / "go", IMAGE)


CHECKS = [commands, layout, windows_checkout, io_uring, host_and_neighbour, users_in_group_0]
CHECKS += [mounted_configuration, earlier_volume, kafka_tools, python, node, java, go]
