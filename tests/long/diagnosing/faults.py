"""The faults. Each function starts one, which ends with `scope`, and returns its cause and place.

A sleep here is the length of a fault.
"""

import os
import signal
import struct
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import frames
from driver import kafka, wire
from driver.groups import call

from diagnosing.rig import LEADER_CPU, run, wait_for

STOP_S = 1.8
# Spins for the first number of seconds and sleeps for the second, 100 times.
SPIN = """
import sys, time
for _ in range(100):
    end = time.monotonic() + float(sys.argv[1])
    while time.monotonic() < end:
        pass
    time.sleep(float(sys.argv[2]))
"""


@dataclass
class Scenario:
    inject: Callable
    settings: tuple = ()
    bench_options: tuple = ()
    prepare: Callable = lambda rig: None
    # What bench must attribute its own p99.9 to, if the fault affects it.
    attribution: str = "broker"
    # The dashboard's health, where the length of the fault decides it.
    health: str | None = None


SCENARIOS = {}


def scenario(**options):
    def register(inject):
        SCENARIOS[inject.__name__.replace("_", "-")] = Scenario(inject, **options)
        return inject

    return register


def on_disk(cause, node):
    return {"cause": cause, "node_id": node.id, "log_dir": str(node.log_dir)}


def spin(scope, *prefix, on_s=0.3, off_s=0):
    scope.start("taskset", "-c", LEADER_CPU, *prefix, sys.executable, "-c", SPIN, on_s, off_s)


def connect(scope, node, **options):
    connection = frames.Connection(node.address, **options)
    scope.callback(connection.close)
    return connection


def create_side_topic(rig, batch_count=0):
    """Creates a topic with one partition on each node."""
    rig.command("topic", "create", "side", "-p", 3, "-r", 1, "-c", "flush.before.ack=true")
    batch = frames.batch([os.urandom(500_000)])
    for node_id, partition in wait_for("the topic", lambda: rig.leaders("side")).items():
        wire.wait_until_led(rig.nodes[node_id].address, "side", partition)
        connection = connect(rig, rig.nodes[node_id])
        for _ in range(batch_count):
            response = connection.ask(frames.produce("side", {partition: batch}))
            assert frames.produce_errors(response) == {partition: 0}


def write_backlog(rig):
    create_side_topic(rig, batch_count=16)


@scenario(attribution="", health="healthy")
def healthy(rig, scope):
    return None


@scenario(health="degraded")
def paused_process(rig, scope):
    rig.leader.process.send_signal(signal.SIGSTOP)
    time.sleep(STOP_S)
    rig.leader.process.send_signal(signal.SIGCONT)
    return {"cause": "paused_process", "node_id": rig.leader.id}


@scenario()
def cpu_quota(rig, scope):
    root, limits = Path("/sys/fs/cgroup"), {"cpu.max": "2000 400000"}
    if (root / "cpu" / "cpu.cfs_quota_us").exists():
        root, limits = root / "cpu", {"cpu.cfs_period_us": "400000", "cpu.cfs_quota_us": "2000"}
    group, pid = root / f"ringlog-diagnosis-{os.getpid()}", str(rig.leader.process.pid)
    group.mkdir()
    scope.callback(group.rmdir)
    for name, value in limits.items():
        (group / name).write_text(value)
    (group / "cgroup.procs").write_text(pid)
    scope.callback((root / "cgroup.procs").write_text, pid)
    return {"cause": "cpu_quota", "node_id": rig.leader.id}


@scenario()
def cpu_hog(rig, scope):
    rig.isolate_leader()
    spin(scope, "chrt", "--fifo", 1, off_s=0.3)
    return {"cause": "cpu_hog", "node_id": rig.leader.id}


def slow_disk(node, scope):
    marker = Path(f"{node.image}.slow")
    marker.touch()
    scope.callback(marker.unlink)
    return on_disk("slow_disk", node)


@scenario()
def leader_disk(rig, scope):
    return slow_disk(rig.leader, scope)


@scenario()
def follower_disk(rig, scope):
    return slow_disk(rig.follower, scope)


# Only kill-safe appends store to the journal's mapped ring, which blocks the whole shard.
@scenario(bench_options=("--class", "kill-safe"), health="degraded")
def frozen_file_system(rig, scope):
    try:
        run("fsfreeze", "--freeze", rig.leader.disk)
        time.sleep(STOP_S)
    finally:
        run("fsfreeze", "--unfreeze", rig.leader.disk)
    return on_disk("blocked_file_system", rig.leader)


def beside_hogs(plain):
    def inject(rig, scope):
        rig.isolate_leader()
        for _ in range(4):
            spin(scope)
        return plain.inject(rig, scope)

    return Scenario(**vars(plain) | {"inject": inject})


for name in ("leader-disk", "follower-disk", "frozen-file-system"):
    SCENARIOS[f"{name}-and-hog"] = beside_hogs(SCENARIOS[name])


@scenario()
def slow_link(rig, scope):
    port = wire.split(rig.follower.internal)[1]
    run(*"tc qdisc add dev lo root handle 1: htb".split())
    scope.callback(run, *"tc qdisc del dev lo root".split())
    run(*"tc class add dev lo parent 1: classid 1:1 htb rate 400kbit".split())
    run(*f"tc filter add dev lo protocol ip u32 match ip dport {port} 0xffff flowid 1:1".split())
    return {"cause": "slow_link", "node_id": rig.follower.id, "leader_id": rig.leader.id}


@scenario(settings=("quota.window.num=2",), health="healthy")
def client_quota(rig, scope):
    limit = ("quota", "set", "--client-id", "ringlog-bench", "--producer-byte-rate")
    rig.command(*limit, "40K")
    scope.callback(rig.command, *limit, "1G")
    return {"cause": "client_quota", "client_id": "ringlog-bench"}


@scenario(settings=("shard.request.memory.bytes=1048576", "socket.request.max.bytes=1048576"))
def request_memory(rig, scope):
    for _ in range(8):
        connect(scope, rig.leader).send(struct.pack(">i", 1 << 20) + bytes(1000))
    return {"cause": "request_memory", "node_id": rig.leader.id}


# The benchmark's own partition and connection may be on the other shard.
@scenario(prepare=create_side_topic, attribution="")
def hot_shard(rig, scope):
    # Much to decompress and little to store, or an optimised build would overload the disk.
    batch = frames.batch([b"abc" * 40_000] * 30, "gzip")
    request = frames.produce("side", {rig.leaders("side")[rig.leader.id]: batch}, acks=1)
    hot, before = [], rig.leader.connection_count(1)
    for _ in range(12):
        connection = connect(scope, rig.leader)
        connection.ask(frames.api_versions())
        if rig.leader.connection_count(1) > before + len(hot):
            hot.append(connection)
    rig.isolate_leader("shard-1")
    depth = 4

    def burst():
        nonlocal depth
        began = time.monotonic()
        for connection in hot:
            connection.send(request * depth)
        for connection in hot * depth:
            connection.receive()
        # A faster build needs more work.
        if time.monotonic() - began < 0.6:
            depth = min(4 * depth, 512)

    scope.repeat(burst)
    return {"cause": "busy_core", "node_id": rig.leader.id, "shard": 1}


@scenario(prepare=write_backlog, settings=("fetch.path=direct", "shard.tail.cache.bytes=1048576"))
def backlog_read(rig, scope):
    partition = rig.leaders("side")[rig.leader.id]
    for offset in range(0, 8, 2):
        connection = connect(scope, rig.leader)
        request = frames.fetch("side", [partition], offset, size_max=1 << 20)
        scope.repeat(lambda connection=connection, request=request: connection.ask(request))
    return on_disk("backlog_read", rig.leader)


@scenario(prepare=write_backlog, attribution="")
def slow_reader(rig, scope):
    connection = connect(scope, rig.leader, receive_buffer=64 << 10)
    request = frames.fetch("side", [rig.leaders("side")[rig.leader.id]], size_max=3 << 20)

    def read_late():
        connection.send(request)
        time.sleep(1)
        connection.receive()

    scope.repeat(read_late)
    return {"cause": "slow_client", "client_id": frames.CLIENT_ID.decode()}


def start_lingering_producer(rig):
    create_side_topic(rig)
    configs = [{"Name": "metrics", "Value": "*"}, {"Name": "interval.ms", "Value": "1000"}]
    request = {"Resources": [{"ResourceType": 16, "ResourceName": "all", "Configs": configs}]}
    (result,) = call(rig.address, "IncrementalAlterConfigs", 1, request)["Responses"]
    assert result["ErrorCode"] == 0, result
    rig.start(*kafka.java(
        "org.apache.kafka.tools.ProducerPerformance", "--topic", "side", "--num-records", 3000,
        "--record-size", 10, "--throughput", 50, "--bootstrap-server", rig.address,
        "--command-property", "client.id=lingering", "linger.ms=1000",
    ), **rig.log("producer"))
    wait_for("its first request", lambda: "lingering" in rig.command("profile", "--details"))


@scenario(
    prepare=start_lingering_producer, settings=("metrics.client.telemetry.enable=true",),
    bench_options=("--linger-ms", 500), attribution="producer", health="healthy",
)
def queueing_client(rig, scope):
    return {"cause": "client_linger", "client_id": "lingering"}
