"""Three nodes under Compose."""

from engine import (
    HERE,
    READY,
    TOOLS,
    attempt,
    logs,
    output,
    podman,
    read,
    round_trip,
    wait_for,
    wait_for_log,
)

SERVER = "127.0.0.1:29093"
NODES = ["n1", "n2", "n3"]


def run_compose(*arguments: str) -> None:
    output(TOOLS / "docker-compose", "-f", HERE / "compose.yaml", *arguments)


def start(services: list[str], expected: str = READY) -> None:
    run_compose("up", "-d", *services)
    for service in services:
        wait_for_log(f"kafka-{service}-1", expected)


def remove(services: list[str]) -> None:
    podman("rm", "-f", "-t", "0", *(f"kafka-{service}-1" for service in services))


def wait_for_full_isr() -> None:
    def is_full() -> bool:
        listing = output("kcat", "-b", SERVER, "-L", "-t", "records")
        return sorted(listing.rpartition("isrs: ")[2].split(",")) == ["1", "2", "3"]

    wait_for("three in-sync replicas", is_full)


def compose() -> None:
    start(["setup"], "retrying")
    start(NODES)
    assert podman("wait", "kafka-setup-1") == "0"
    assert "Created topic early." in logs("kafka-setup-1")
    for node in NODES:
        # Without systemd, Podman schedules no health check.
        podman("healthcheck", "run", f"kafka-{node}-1")
    round_trip(SERVER)


def lost_volumes() -> None:
    start(NODES)
    podman("exec", "kafka-n3-1", *"ringlog topic create records -r 3 -b n3:19092".split())
    round_trip(SERVER)

    remove(["n1"])
    podman("volume", "rm", "kafka_n1")
    start(["n1"])
    wait_for_full_isr()

    remove(["n3"])
    remove(["n1", "n2"])
    podman("volume", "rm", "kafka_n1", "kafka_n2")
    start(["n1", "n2"], "a new quorum needs 3 of its 3 voters")
    assert attempt("podman", "healthcheck", "run", "kafka-n1-1").returncode == 1
    start(["n3"], "waiting for the metadata quorum")
    wait_for_log("kafka-n1-1", "ringlog cluster recover")
    assert not any(READY in logs(f"kafka-{node}-1") for node in NODES)

    remove(NODES)
    recover = "cluster recover --env -c /etc/ringlog/server.properties --yes"
    run_compose("run", "-d", "--name=recover", "n3", *recover.split())
    assert podman("wait", "recover") == "0"
    start(NODES)
    wait_for_full_isr()
    assert read(SERVER) == ["first"]


CHECKS = [compose, lost_volumes]
