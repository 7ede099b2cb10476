"""The rows of `bench/scaling --costs`: what many shards must not multiply or divide."""

import argparse
import json
import re
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from scripts.scaling.nodes import (
    TOPIC,
    Broker,
    call,
    fetch_request,
    produce,
    produce_request,
    run,
    started,
    try_produce,
)

IDLE_SECONDS = 10
# Surplus threads exit, and the checkpoints and journal releases of earlier work end.
REST_SECONDS = 15
BATCH_COUNT = 64
REQUESTS_PER_SECOND = 20
STEP_CONNECTIONS = 8
STEP_WINDOW_SECONDS = 0.5
KEYED_LOAD = "--partitions 100 --keys 100000 --rate 5000 --linger-ms 5 --raw-seconds 0 --json"


def large_host(shards: int) -> list[str]:
    """Returns the settings of a host with 2 GiB for each CPU."""
    return [f"shards={shards}", f"memory.total.bytes={shards << 29}"]


def loopback_packets() -> int:
    return int(re.findall(r"\blo: *\d+ +(\d+)", Path("/proc/net/dev").read_text())[0])


def rates(brokers: list[Broker], work: Callable[[], object]) -> dict[str, float]:
    """Returns the growth of each metric per second of `work`, without that of a scrape."""

    def totals() -> Counter[str]:
        return sum((each.totals() for each in brokers), Counter())

    first, before, packets, began = totals(), totals(), loopback_packets(), time.monotonic()
    work()
    seconds, packets = time.monotonic() - began, loopback_packets() - packets
    used, scrape = totals() - before, before - first
    result = {"packets": packets / seconds, "seconds": seconds}
    for name in ("mesh_messages", "shard_wakeups"):
        result[name] = (used - scrape)[f"{name}_total"] / 1000 / seconds
    return result | {"disk_flushes": used["disk_flushes_total"] / 1000 / seconds}


def idle_rates(args: argparse.Namespace, brokers: list[Broker]) -> dict[str, float]:
    time.sleep(0 if args.tiny else REST_SECONDS)
    return rates(brokers, lambda: time.sleep(1 if args.tiny else IDLE_SECONDS))


def create_topic(args: argparse.Namespace, brokers: list[Broker], count: int) -> list[int]:
    """Creates `count` partitions for each broker, and returns those that the first one leads."""
    total = count * len(brokers)
    layout = ["-p", str(total), "-r", str(len(brokers))]
    run(args.ringlog, "topic", "create", TOPIC, "-b", brokers[0].address, *layout)
    with brokers[0].connect() as connection:
        for _ in range(30):
            errors = try_produce(connection, produce_request(range(total), 1))
            if len(led := [each for each, code in errors.items() if not code]) >= count:
                return led[:count]
            time.sleep(1)
    sys.exit(f"the first broker does not lead {count} partitions")


def send(broker: Broker, frame: bytes, seconds: float, rate: float) -> list[float]:
    """Sends one request at a time, at most at `rate`. Returns the times of the responses."""
    began = time.monotonic()
    times: list[float] = []
    with broker.connect() as connection:
        while (sent_at := time.monotonic()) < began + seconds:
            produce(connection, frame)
            times.append(time.monotonic() - began)
            time.sleep(max(0, sent_at + 1 / rate - time.monotonic()))
    return times


def idle(args: argparse.Namespace, shards: int) -> str:
    with started(args, large_host(shards), log_dirs=8) as brokers:
        wakeups = idle_rates(args, brokers)["shard_wakeups"]
        threads = len(list(Path(f"/proc/{brokers[0].child.pid}/task").iterdir()))
    return f"{wakeups:.0f} wake-ups/s and {threads} threads with 8 log directories"


def keyed(args: argparse.Namespace, shards: int, nodes: int = 1) -> str:
    with started(args, large_host(shards), nodes) as brokers:
        rest = idle_rates(args, brokers)
        frame = produce_request(create_topic(args, brokers, BATCH_COUNT), 200)
        send(brokers[0], frame, args.warmup_seconds, REQUESTS_PER_SECOND)
        times: list[float] = []
        load = rates(
            brokers,
            lambda: times.extend(send(brokers[0], frame, args.seconds, REQUESTS_PER_SECOND)),
        )
    each = {name: (load[name] - rest[name]) * load["seconds"] / len(times) for name in load}
    return (
        f"{each['mesh_messages']:.1f} messages, {each['shard_wakeups']:.1f} wake-ups, "
        f"{each['disk_flushes']:.1f} flushed writes and {each['packets']:.1f} packets for each of "
        f"{len(times)} requests; {rest['packets']:.0f} packets/s when idle"
    )


def cpu(args: argparse.Namespace, shards: int) -> str:
    def ms_per_mb(ringlog: str, count: int) -> float:
        with started(argparse.Namespace(ringlog=ringlog, dir=args.dir), large_host(count)) as [it]:
            target = ["-b", it.address, f"--broker-pid={it.child.pid}", "--no-profile"]
            timing = [f"--seconds={args.seconds}", f"--warmup-seconds={args.warmup_seconds}"]
            report = json.loads(run(args.bench, "e2e", *target, *timing, *KEYED_LOAD.split()))
        for reason in report["invalid"]:
            print(f"  the run with {count} shards is invalid: {reason}")
        return float(report["cpu"]["broker_ms_per_mb"])

    two, many = ms_per_mb(args.reference or args.ringlog, 2), ms_per_mb(args.ringlog, shards)
    return f"{many:.0f} ms/MB, {many / two:.2f} times that of two shards"


def cache(args: argparse.Namespace, shards: int) -> str:
    with started(args, [f"shards={shards}", f"memory.total.bytes={shards * 80 << 20}"]) as [broker]:
        pattern = re.compile(r"(per shard: )?tail cache (\d+) MiB")
        broker.wait_until("log its cache size", lambda: pattern.search(broker.output()))
        found = pattern.findall(broker.output())[0]
        node_size = (int(found[1]) << 20) * (shards if found[0] else 1)
        frame = produce_request(create_topic(args, [broker], 1), 500_000)
        with broker.connect() as consumer, broker.connect() as producer:
            call(consumer, fetch_request(1))
            for _ in range(node_size // len(frame)):
                produce(producer, frame)
            size = broker.totals()["tail_cache_bytes"] // 1000
    return f"one partition holds {size >> 20} of the node's {node_size >> 20} MiB"


def reads(args: argparse.Namespace, shards: int) -> str:
    uncached = ["shard.tail.cache.bytes=0", "shard.journal.bytes=0", "fetch.path=direct"]
    with started(args, large_host(shards) + uncached) as [broker]:
        frame = produce_request(create_topic(args, [broker], BATCH_COUNT), 16_000)
        with broker.connect() as connection:
            for _ in range(200):
                produce(connection, frame)
        before = broker.totals()
        options = ["--topic", TOPIC, "--no-check", "--raw-seconds=0", "--json"]
        run(args.bench, "consume", "-b", broker.address, *options)
        size = (broker.totals() - before)["disk_read_bytes_total"]
    return f"{size / before['produced_bytes_total']:.2f} bytes from the disk for each byte"


def step(args: argparse.Namespace, shards: int) -> str:
    def saturate(broker: Broker, frame: bytes) -> list[float]:
        load = (broker, frame, args.seconds, float("inf"))
        with ThreadPoolExecutor(STEP_CONNECTIONS) as pool:
            senders = [pool.submit(send, *load) for _ in range(STEP_CONNECTIONS)]
        return [at for each in senders for at in each.result()]

    with started(args, [*large_host(shards), "shard.balance.enable=false"]) as [broker]:
        frame = produce_request(create_topic(args, [broker], BATCH_COUNT), 200)
        saturate(broker, frame)
        wide_rate = len(saturate(broker, frame)) / args.seconds
    with started(args, large_host(shards)) as [broker]:
        create_topic(args, [broker], BATCH_COUNT)
        send(broker, frame, args.warmup_seconds, wide_rate / 10)
        counts = Counter(int(at / STEP_WINDOW_SECONDS) for at in saturate(broker, frame))
    windows = range(int(args.seconds / STEP_WINDOW_SECONDS))
    shares = " ".join(f"{counts[each] / STEP_WINDOW_SECONDS / wide_rate:.2f}" for each in windows)
    return f"no failed request; of the wide layout's {wide_rate:.0f} requests/s: {shares}"


ROWS: dict[str, Callable[[argparse.Namespace, int], str]] = {
    "idle": idle,
    "keyed": keyed,
    "replicated": lambda args, shards: keyed(args, shards, nodes=3),
    "cpu": cpu,
    "cache": cache,
    "reads": reads,
    "step": step,
}
