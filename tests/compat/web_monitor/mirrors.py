"""The page of mirrors, with a single node as the source."""

from playwright.sync_api import expect

from driver import process
from driver.network import Loopback
from driver.node_process import wait_until_ready
from driver.nodes import Node
from web_monitor.browser import CLUSTER
from web_monitor.journey import Journey
from web_monitor.servers import TIMEOUT_S

TOPIC = "copied"


def watch_a_mirror(journey: Journey) -> None:
    nodes, admin = journey.nodes, journey.admin
    if nodes.is_kafka:
        return
    source = Node(9, nodes.directory, Loopback(), [nodes.binary])
    source.write_properties({
        "listeners": f"PLAINTEXT://{source.address}", "log.dirs": source.log_dirs[0],
        "metrics.listener": "", "shards": 1,
    })

    def ringlog(command: str, address: str = nodes.bootstrap) -> None:
        process.run([nodes.binary, *command.split(), "-b", address])

    source.launch()
    try:
        wait_until_ready(source)
        ringlog(f"topic create {TOPIC}", source.address)
        ringlog(f"mirror create old --from {source.address} --topics {TOPIC}")
        admin.open(f"{CLUSTER}/brokers/mirrors")
        expect(admin("#mirrors")).to_contain_text("copying", timeout=TIMEOUT_S * 1000)
        ringlog(f"topic delete {TOPIC}", source.address)
        remedy = "delete the topic here too"
        expect(admin("#mirrors")).to_contain_text(remedy, timeout=TIMEOUT_S * 1000)
        admin.shoot("mirror-stopped")
        ringlog(f"topic delete {TOPIC}")
        ringlog("mirror delete old")
    finally:
        source.kill()
