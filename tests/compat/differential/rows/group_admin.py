"""DescribeGroups (15), ListGroups (16), DeleteGroups (42), ConsumerGroupDescribe (69), and group
config resources."""

from differential.group import Consumer, Group, Rows, in_every_state, offsets_only
from differential.rows import configs
from differential.rows.configs import APPEND, DELETE, GROUP, SET
from differential.world import World

# ---- DescribeGroups and ConsumerGroupDescribe ----

classic, consumer = Rows("DescribeGroups"), Rows("ConsumerGroupDescribe")
for rows, key in ((classic, "Groups"), (consumer, "GroupIds")):
    rows.request("an unknown group", lambda g, k=key: {k: [g.id]})
    rows.request("no groups", lambda g, k=key: {k: []})
    rows.request("the same group twice", lambda g, k=key: {k: [g.id, g.id]})
    rows.request("authorized operations of an unknown group",
                 lambda g, k=key: {k: [g.id], "IncludeAuthorizedOperations": True})
consumer.request("an empty group ID", lambda g: {"GroupIds": [""]})
in_every_state(classic, "state", Group.describe, every=True)
in_every_state(consumer, "state", Group.describe_consumers)
classic.play("authorized operations", lambda g: (offsets_only(g), g.ask(
    "DescribeGroups", {"Groups": [g.id], "IncludeAuthorizedOperations": True})), since=3)


@consumer.conversation()
def optional_fields(group: Group) -> None:
    names = [group.world.name("nowhere")]
    group.consumer(InstanceId="instance", RackId="rack", SubscribedTopicNames=names)
    body = {"GroupIds": [group.id], "IncludeAuthorizedOperations": True}
    group.ask("ConsumerGroupDescribe", body)


# ---- ListGroups ----

lists = Rows("ListGroups")
lists.request("no groups", lambda g: {})
in_every_state(lists, "state", Group.listed)


@lists.conversation(since=4)
def filters(group: Group) -> None:
    group.stable()
    offsets_only(Group(group.world, "empty"))
    other = Group(group.world, "consumer")
    other.members = group.members
    other.consumer(SubscribedTopicNames=[group.world.name("nowhere")])
    for states in (["Stable"], ["sTABLE"], [" Empty "], ["Empty", "Stable"], ["none"], [""]):
        group.listed(StatesFilter=states)
    for types in (["classic"], ["CONSUMER"], ["share"], ["none"], ["none", "classic"]):
        group.listed(TypesFilter=types)
    group.listed(StatesFilter=["Stable"], TypesFilter=["classic"])


# ---- DeleteGroups ----

deletes = Rows("DeleteGroups")
deletes.request("an unknown group", lambda g: {"GroupsNames": [g.id]})
deletes.request("no groups", lambda g: {"GroupsNames": []})
in_every_state(deletes, "state", lambda g: (g.delete(), g.listed()))


@deletes.conversation(every=True)
def offsets_are_deleted_and_generations_restart(group: Group) -> None:
    (a,) = group.stable()
    a.commit()
    a.leave()
    group.ask("DeleteGroups", {"GroupsNames": [group.id, group.world.name("other")]})
    group.fetch()
    group.delete()
    a.id = ""
    a.join()


@deletes.conversation()
def the_same_group_twice(group: Group) -> None:
    offsets_only(group)
    group.ask("DeleteGroups", {"GroupsNames": [group.id, group.id]})


# ---- Group configs ----

SESSION, HEARTBEAT = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"


def change(name: str, *operations: tuple[str, int, str | None], validate: bool = False) -> None:
    def act(world: World) -> None:
        group = world.name("group")
        world.ask(configs.changed(GROUP, group, *operations, validate_only=validate))
        configs.shown(world, GROUP, group, [SESSION, HEARTBEAT])

    configs.changes(f"a group: {name}", act=act, since=1)


configs.row("a group", lambda w: configs.described(
    GROUP, w.name("group"), [SESSION, HEARTBEAT], IncludeSynonyms=True))
change("set", (SESSION, SET, "50000"), (HEARTBEAT, SET, "6000"))
change("validate only", (SESSION, SET, "50000"), validate=True)
change("delete what is not set", (SESSION, DELETE, None))
change("append", (SESSION, APPEND, "1"))
change("an unknown key", ("no.such.key", SET, "1"))
change("a topic's key", ("retention.ms", SET, "1"))
for value in ("44999", "45000", "60000", "60001", "soon", None):
    change(f"session timeout {value}", (SESSION, SET, value))
for value in ("4999", "15000", "15001"):
    change(f"heartbeat interval {value}", (HEARTBEAT, SET, value))
configs.changes("a group without name", lambda w: configs.changed(
    GROUP, "", (SESSION, SET, "50000")))


def heartbeat_interval(world: World) -> None:
    group = Group(world)
    for operation in ((HEARTBEAT, SET, "7000"), (HEARTBEAT, DELETE, None)):
        world.ask(configs.changed(GROUP, group.id, operation))
        world.settled()
        Consumer(group, "a").join(SubscribedTopicNames=[])
    group.close()


def replaced(world: World) -> None:
    group = world.name("group")
    for pair in ((SESSION, "50000"), (HEARTBEAT, "6000"), (HEARTBEAT, "1")):
        world.ask(configs.replaced(GROUP, group, pair))
        configs.shown(world, GROUP, group, [SESSION, HEARTBEAT])


def listed(world: World) -> None:
    offsets_only(Group(world, "with-offsets"))
    body = configs.changed(GROUP, world.name("with-config"), (SESSION, SET, "50000"))
    world.call("IncrementalAlterConfigs", 1, body)
    world.settled()
    world.ask(configs.listed(GROUP))


configs.changes("a group: members get its heartbeat interval", act=heartbeat_interval, since=1)
configs.replaces("a group", act=replaced, since=2)
configs.lists("a group with a config", act=listed, since=1)
