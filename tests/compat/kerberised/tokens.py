"""Delegation tokens, which a Kerberos user creates for workers that have no keytab."""

import base64
import re
from contextlib import closing
from hmac import digest
from typing import Any

from driver import process
from driver.cluster import eventually
from driver.records import check, check_equal
from kerberised.cluster import ADMIN, SERVICE, TOKEN_KEY
from kerberised.site import ALICE, Site, expect_failure
from secure import settings
from secure.settings import SCRAM_256, Properties

Body = dict[str, Any]
NOT_FOUND, OWNER_MISMATCH, DENIED = 62, 63, 65
HOUR_MS = 3_600_000


def user(name: str) -> Body:
    return {"PrincipalType": "User", "PrincipalName": name}


def call(site: Site, principal: str, verb: str, body: Body, node: int = 0) -> Body:
    version = 3 if verb in ("Create", "Describe") else 2
    with site.connect(principal, site.cluster.nodes[node].address) as connection:
        return connection.call(f"{verb}DelegationToken", version, body)


def visible(site: Site, principal: str, node: int = 0, **body: object) -> set[str]:
    response = call(site, principal, "Describe", {"Owners": None, **body}, node)
    check_equal(response["ErrorCode"], 0, "DescribeDelegationToken")
    return {token["TokenId"] for token in response["Tokens"]}


def wait_until_listed(site: Site, token_id: str, is_listed: bool = True) -> None:
    def check_nodes() -> None:
        for node in range(len(site.cluster.nodes)):
            check_equal(token_id in visible(site, ADMIN, node), is_listed, f"on node {node + 1}")

    eventually(check_nodes)


def token_login(token_id: str, hmac: str) -> Properties:
    options = {"username": token_id, "password": hmac, "tokenauth": "true"}
    return {
        "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": SCRAM_256,
        "sasl.jaas.config": settings.jaas(SCRAM_256, options),
    }


def token_tool(site: Site) -> None:
    """A token of kafka-delegation-tokens logs in as its owner, also after a restart."""
    topic, other = site.create_topic("tokens", ALICE), site.create_topic("not-for-tokens")
    owner = f"--bootstrap-server {site.cluster.servers} --command-config"
    owner = f"kafka-delegation-tokens {owner} {site.file(site.keytab_login(ALICE))}"
    created = site.tools.run(f"{owner} --create --max-life-time-period -1")
    token_id, hmac = re.search(r"^(\S{22}) +(\S{88}) +User:alice", created, re.MULTILINE).groups()
    wait_until_listed(site, token_id)
    site.tools.expect(f"{owner} --describe --owner-principal User:alice", hmac)
    site.tools.expect(f"{owner} --renew --renew-time-period -1 --hmac {hmac}", "New expiry date")
    login = token_login(token_id, hmac)
    process.run(site.java("ConsoleProducer", f"--topic {topic}", login, site.address), b"java\n")
    site.cluster.restart(site.cluster.nodes[0])
    site.wait_until_in_sync(topic)
    reader = site.ringlog(f"consume -t {topic} -o beginning -e", login, site.address)
    check_equal(process.run(reader), b"java\n", "the records")
    expect_failure(site.ringlog(f"consume -t {other} -e", login), "TOPIC_AUTHORIZATION_FAILED")
    worker = f"--bootstrap-server {site.address} --command-config {site.file(login)}"
    creation = f"kafka-delegation-tokens {worker} --create --max-life-time-period -1"
    site.tools.expect(creation, "not allowed", fails=True)
    site.tools.run(f"{owner} --expire --expiry-time-period -1 --hmac {hmac}")
    wait_until_listed(site, token_id, False)
    expect_failure(site.ringlog("topic list", login), "SASL_AUTHENTICATION_FAILED")
    for node in [] if site.is_kafka else site.cluster.nodes:
        log = node.log.read_text(errors="replace")
        check(not any(it in log for it in (token_id, hmac, TOKEN_KEY)), f"{node.log} has a secret")


def token_rules(site: Site) -> None:
    """Owners, requesters, renewers and ACLs decide who may use a token's APIs."""
    for principal in ("owner", "requester", "renewer", "stranger"):
        site.kdc.add(principal)
    creation = {
        "OwnerPrincipalType": "User", "OwnerPrincipalName": "owner", "Renewers": [user("renewer")],
        "MaxLifetimeMs": HOUR_MS,
    }
    check_equal(call(site, "requester", "Create", creation)["ErrorCode"], DENIED, "without an ACL")
    allow = "kafka-acls --add --allow-principal"
    site.tools.run(f"{allow} User:requester --operation CreateTokens --user-principal User:owner")
    site.create_topic("after-token-acl")
    token = call(site, "requester", "Create", creation)
    check_equal(token["ErrorCode"], 0, "with an ACL")
    check_equal(token["MaxTimestampMs"] - token["IssueTimestampMs"], HOUR_MS, "the lifetime")
    token_id, hmac = token["TokenId"], {"Hmac": token["Hmac"]}
    check_equal(token["Hmac"], digest(TOKEN_KEY.encode(), token_id.encode(), "sha512"), "the HMAC")
    # Each asks another node. Only Kafka may not know of a token that it has just created.
    if site.is_kafka:
        wait_until_listed(site, token_id)
    codes = {"renewer": 0, "owner": 0, "requester": OWNER_MISMATCH, ADMIN: OWNER_MISMATCH}
    for number, (principal, code) in enumerate(codes.items(), 1):
        renewed = call(site, principal, "Renew", hmac | {"RenewPeriodMs": -1}, number % 3)
        expected = (code, 0 if code else token["MaxTimestampMs"])
        check_equal((renewed["ErrorCode"], renewed["ExpiryTimestampMs"]), expected, principal)
    wait_until_listed(site, token_id)
    for principal in ("owner", "requester", "renewer"):
        check_equal(visible(site, principal), {token_id}, f"the tokens of {principal}")
        check_equal(visible(site, ADMIN, Owners=[user(principal)]), {token_id}, principal)
    check_equal(visible(site, "stranger"), set(), "the tokens of a stranger")
    on_owner = "DescribeTokens --user-principal User:owner"
    for operation in (on_owner, f"Describe --delegation-token {token_id}"):
        acl = f"--allow-principal User:stranger --operation {operation}"
        site.tools.run(f"kafka-acls --add {acl}")
        eventually(lambda: check_equal(visible(site, "stranger"), {token_id}, "with an ACL"))
        site.tools.run(f"kafka-acls --remove --force {acl}")
        eventually(lambda: check_equal(visible(site, "stranger"), set(), "without an ACL"))
    unknown = call(site, "owner", "Expire", {"Hmac": bytes(64), "ExpiryTimePeriodMs": -1})
    check_equal(unknown["ErrorCode"], NOT_FOUND, "an unknown HMAC")
    check_equal(call(site, "renewer", "Expire", hmac)["ErrorCode"], 0, "expiring now")
    wait_until_listed(site, token_id, False)
    renewed = call(site, "owner", "Renew", hmac | {"RenewPeriodMs": -1})
    check_equal(renewed["ErrorCode"], NOT_FOUND, "renewing a token that has expired")
    login = token_login(token_id, base64.b64encode(token["Hmac"]).decode())
    expect_failure(site.ringlog("topic list", login), "SASL_AUTHENTICATION_FAILED")


def open_cluster(site: Site) -> None:
    """If resources without ACLs are open, so are all users' tokens, until the manual's ACLs."""
    overrides = {"allow.everyone.if.no.acl.found": "true"}
    cluster = site.start_cluster("open", site.cluster.binary, 1, overrides)
    (node,) = cluster.nodes

    def as_alice(verb: str, body: Body) -> Body:
        with site.connect(ALICE, node.address) as connection:
            return connection.call(f"{verb}DelegationToken", 3, body)

    def check_access(code: int, is_visible: bool) -> None:
        owners = {"Owners": [user("node")]}
        listed = [it["TokenId"] for it in as_alice("Describe", owners)["Tokens"]]
        check_equal(of_node["TokenId"] in listed, is_visible, "seeing a super user's token")
        creation = {"OwnerPrincipalType": "User", "OwnerPrincipalName": ADMIN, "Renewers": []}
        check_equal(as_alice("Create", creation)["ErrorCode"], code, "a super user's token")

    with closing(cluster):
        with site.connect(SERVICE, node.address) as connection:
            of_node = connection.call("CreateDelegationToken", 2, {"Renewers": []})
        eventually(lambda: check_access(0, is_visible=True))
        line = "acl add --allow User:admin --operation all --cluster"
        line += " --user-principal * --delegation-token *"
        process.run(site.ringlog(line, site.keytab_login(ADMIN), node.address))
        eventually(lambda: check_access(DENIED, is_visible=False))
    check(site.is_kafka or "any user can create" in node.log.read_text(), "there is no warning")


def expire_as(site: Site, name: str, hmac: str) -> None:
    entry = settings.jaas(SCRAM_256, settings.login_options(SCRAM_256, name))
    login = site.file(token_login("", "") | {"sasl.jaas.config": entry})
    tool = f"kafka-delegation-tokens --bootstrap-server {site.address} --command-config {login}"
    eventually(lambda: site.tools.expect(f"{tool} --describe --owner-principal User:{name}", hmac))
    site.tools.run(f"{tool} --expire --expiry-time-period -1 --hmac {hmac}")


def deleted_owner(site: Site) -> None:
    """A token outlives its Kerberos owner, until a SCRAM user of that name is deleted. On Kafka,
    that user must expire it.
    """
    site.kdc.add("leaver")
    token = call(site, "leaver", "Create", {"Renewers": []})
    token_id, hmac = token["TokenId"], base64.b64encode(token["Hmac"]).decode()
    site.kdc.admin("delprinc", "-force", "leaver")
    wait_until_listed(site, token_id)
    worker = site.ringlog("topic list", token_login(token_id, hmac))
    process.run(worker)
    setting = site.ringlog(f"user set leaver --mechanism {SCRAM_256}", site.keytab_login(ADMIN))
    process.run(setting, f"{settings.password('leaver')}\n".encode())
    if site.is_kafka:
        expire_as(site, "leaver", hmac)
    else:
        process.run(site.ringlog("user delete leaver", site.keytab_login(ADMIN)))
    wait_until_listed(site, token_id, False)
    expect_failure(worker, "SASL_AUTHENTICATION_FAILED")


ALL = (token_tool, token_rules, open_cluster, deleted_owner)
