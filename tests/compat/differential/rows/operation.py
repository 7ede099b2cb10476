"""Broker loggers, cordoned log directories and quotas on addresses."""

from differential.rows import configs, quotas, replicas
from differential.rows.configs import APPEND, BROKER, BROKER_LOGGER, DELETE, NODE, SET, changed
from differential.world import World
from driver.cluster import eventually
from driver.records import check

CORDONED = "cordoned.log.dirs"
CONNECT = "connection_creation_rate"
ADDRESS = "192.0.2.1"

# ---- Loggers ----


def root_level(world: World) -> None:
    world.ask(changed(BROKER_LOGGER, NODE, ("root", SET, "WARN")))
    world.ask(changed(BROKER_LOGGER, NODE, ("root", SET, "TRACE"), validate_only=True))
    configs.shown(world, BROKER_LOGGER, NODE, ["root"])


configs.changes("loggers: the root level", act=root_level, alone=True)
for name, (node, *operations) in {
    "an unknown logger": (NODE, ("no.such.logger", SET, "INFO")),
    "a level in lowercase": (NODE, ("root", SET, "info")),
    "a null level": (NODE, ("root", SET, None)),
    "delete the root": (NODE, ("root", DELETE, None)),
    "append": (NODE, ("root", APPEND, "INFO")),
    "a logger twice": (NODE, ("root", SET, "INFO"), ("root", SET, "WARN")),
    "another broker": ("99", ("root", SET, "INFO")),
    "no broker": ("", ("root", SET, "INFO")),
}.items():
    request = changed(BROKER_LOGGER, node, *operations)
    configs.changes(f"loggers: {name}", lambda w, r=request: r)

# ---- Cordoned log directories ----


def cordon_all(world: World) -> None:
    def can_create() -> bool:
        trial = {"Name": "trial", "NumPartitions": 1, "ReplicationFactor": 1}
        response = world.call("CreateTopics", 4, {"Topics": [trial], "ValidateOnly": True})
        return response["Topics"][0]["ErrorCode"] == 0

    topic = world.topic()
    world.ask(changed(BROKER, NODE, (CORDONED, SET, "*")))
    # Kafka's controller learns of the change with the next heartbeat.
    eventually(lambda: check(not can_create(), "the broker is not cordoned"))
    world.also("DescribeLogDirs", 5, {"Topics": []})
    path = world.call("DescribeLogDirs", 5, {"Topics": []})["Results"][0]["LogDir"]
    world.also("AlterReplicaLogDirs", 2, replicas.move(topic, path))
    world.also("AlterPartitionReassignments", 0, replicas.reassign(topic, [int(NODE)]))
    grown = {"Name": topic, "Count": 2, "Assignments": None}
    world.also("CreatePartitions", 3, {"Topics": [grown], "TimeoutMs": 10_000})
    world.ask(changed(BROKER, NODE, (CORDONED, DELETE, None)))
    eventually(lambda: check(can_create(), "the broker is still cordoned"))


configs.changes("cordon: all directories", act=cordon_all, since=1, alone=True)
for name, (node, value) in {
    "an unknown directory": (NODE, "/no/such/directory"),
    "a star and a directory": (NODE, "*,/no/such/directory"),
    "all brokers": ("", "*"),
}.items():
    request = changed(BROKER, node, (CORDONED, SET, value))
    configs.changes(f"cordon: {name}", lambda w, r=request: r)

# ---- Quotas on addresses ----


def address_quotas(world: World) -> None:
    for value in (1e9, None):
        entries = [quotas.entry([(quotas.IP, each)], (CONNECT, value)) for each in (ADDRESS, None)]
        for entry in entries:
            world.ask({"Entries": [entry]})
        world.settled()
        for match in ((quotas.EXACT, ADDRESS), (quotas.DEFAULT, None)):
            world.also("DescribeClientQuotas", 1, quotas.matching((quotas.IP, *match)))


quotas.alters("addresses: set and remove", act=address_quotas, alone=True)
for name, change in {
    "a client's key": (quotas.PRODUCE, 1),
    "zero": (CONNECT, 0),
    "a fractional rate": (CONNECT, 1.5),
    "a rate beyond 32 bits": (CONNECT, 1e10),
}.items():
    request = {"Entries": [quotas.entry([(quotas.IP, ADDRESS)], change)]}
    quotas.alters(f"addresses: {name}", lambda w, r=request: r)
