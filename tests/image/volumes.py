"""Where a container keeps its data, and who may write it."""

import os
from pathlib import Path

from engine import (
    EARLIER_IMAGE,
    IMAGE,
    attempt,
    build_earlier,
    logs,
    podman,
    read,
    round_trip,
    wait_for,
    wait_for_success,
)
from single_node import SERVER, start, stop

NAMED = "-vkafka:/var/lib/kafka/data"
LOG_DIR = "-eKAFKA_LOG_DIR=/var/lib/kafka/data"


def failure(*options: str) -> str:
    """Returns the last line of a broker that cannot start."""
    result = attempt("podman", "run", "--rm", "--network=none", *options, IMAGE)
    assert result.returncode == 1, result
    return result.stderr.splitlines()[-1]


def log_dir() -> None:
    for record in ["first", "second"]:
        start(NAMED, LOG_DIR)
        round_trip(SERVER, record=record)
        assert read(SERVER)[0] == "first" and "stays unused" not in logs("node")
        stop()
    file = Path("own.properties").resolve()
    file.write_text("log.dirs=/var/lib/ringlog/own\nlisteners=PLAINTEXT://:9092\n")
    for own in [
        "-eKAFKA_LOG_DIRS=/var/lib/ringlog/own",
        f"-v{file}:/etc/ringlog/server.properties",
    ]:
        start(NAMED, LOG_DIR, own)
        assert "log directory /var/lib/ringlog/own\n" in logs("node")
        stop()


def unused_volumes() -> None:
    start()
    assert "stays unused" not in logs("node")
    stop()
    paths = ["/var/lib/kafka/data", "/bitnami/kafka", "/data"]
    start("-vsecrets:/etc/kafka/secrets", *(f"-vv{i}:{it}" for i, it in enumerate(paths)))
    assert all(f"the volume at {it} stays unused" in logs("node") for it in paths)
    assert logs("node").count("stays unused") == len(paths)


def earlier_log_dir() -> None:
    """The previous image ignores the variable, so its records are in /var/lib/ringlog."""
    build_earlier()
    own = "-vringlog:/var/lib/ringlog"
    start(own, NAMED, LOG_DIR, image=EARLIER_IMAGE)
    round_trip(SERVER)
    stop()
    start(own, NAMED, LOG_DIR)
    assert "keeps using /var/lib/ringlog" in logs("node")
    round_trip(SERVER, record="second")
    stop()
    command = "start --env -c /etc/ringlog/server.properties".split()
    podman("run", "-d", "--name=node", f"-p{SERVER}:9092", own, NAMED, LOG_DIR, IMAGE, *command)
    wait_for("the banner", lambda: "log directory /var/lib/ringlog\n" in logs("node"))
    stop()
    start(own, NAMED, LOG_DIR, image=EARLIER_IMAGE)
    assert read(SERVER) == ["first", "second"]
    stop()

    start(NAMED, LOG_DIR)
    stop()
    assert "also holds a broker's data; set KAFKA_LOG_DIRS" in failure(own, NAMED, LOG_DIR)


def user_1000() -> None:
    for options in [[], [NAMED, LOG_DIR]]:
        start("--user=1000:1000", *options)
        round_trip(SERVER)
        stop()
    directory = Path("of-1000").resolve()
    directory.mkdir()
    os.chown(directory, 1000, 1000)
    cluster = [
        "-eKAFKA_CONTROLLER_QUORUM_VOTERS=2@localhost:9093",
        "-eKAFKA_PROCESS_ROLES=broker",
    ]
    bound = f"-v{directory}:/var/lib/kafka/data"
    for options in [[NAMED], [bound], [bound, *cluster]]:
        line = failure(LOG_DIR, *options)
        assert "belongs to user 1000," in line and "`--user 1000:1000`" in line, line


def monitor_database() -> None:
    """However the monitor is started, its default database is in the volume."""
    for number, command in enumerate(
        [
            [IMAGE, "monitor"],
            ["--entrypoint=/usr/local/bin/ringlog-monitor", IMAGE],
            ["--entrypoint=sh", IMAGE, "-c", "exec ringlog monitor"],
        ]
    ):
        name = f"monitor-{number}"
        podman("run", "-d", f"--name={name}", "--network=none", "-vm:/var/lib/ringlog", *command)
        wait_for_success("the monitor", "podman", "exec", name, "nc", "-z", "127.0.0.1", "8048")
        # Only a new database gets a first password.
        assert ("password" in logs(name)) == (number == 0), logs(name)
        podman("rm", "-f", name)


CHECKS = [log_dir, unused_volumes, earlier_log_dir, user_1000, monitor_database]
