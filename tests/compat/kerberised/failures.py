"""Tickets that a broker rejects, and mistakes for which Ringlog's client names the cause."""

import signal
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress

from driver import process
from driver.broker import free_port
from driver.cluster import eventually
from driver.records import Mismatch, check, check_equal
from kerberised import gss
from kerberised.cluster import HOST, SERVICE
from kerberised.kdc import CLOCK_SKEW_S, REALM
from kerberised.site import ALICE, Site, expect_failure

SHORT_LIFETIME_S = 6
# The start of the options of an AP-REQ that asks for mutual authentication.
MUTUAL_OPTIONS = bytes.fromhex("a207 0305 0020")


def expect_rejection(site: Site, attempt: Callable[[gss.Connection], object], what: str) -> None:
    with gss.Connection(site.address) as connection:
        try:
            attempt(connection)
            connection.call("Metadata", 4, {"Topics": []})
        except (gss.Rejected, ConnectionError):
            return
    raise Mismatch(f"the broker accepted {what}")


def expect_token_rejection(site: Site, token: bytes, what: str, at: str | None = None) -> None:
    """The broker must reject the first token, before the client proves that it has the key."""
    with gss.Connection(at or site.address) as connection:
        try:
            connection.send(token)
        except gss.Rejected:
            return
    raise Mismatch(f"the broker accepted {what}")


def bad_tickets(site: Site) -> None:
    """A broker rejects a replayed, foreign, skewed, corrupt or expired ticket."""
    service = f"{SERVICE}@{REALM}"
    context = site.context(ALICE)
    with gss.Connection(site.address) as connection:
        connection.log_in(context)
    expect_token_rejection(site, context.first, "a replay")
    site.expect_audit("is a replay")

    # The other service's key is in the broker's keytab too.
    other = f"web/{HOST}"
    site.kdc.admin("addprinc", "-randkey", other)
    site.kdc.rotate(other, site.kdc.keytab(SERVICE))
    foreign = gss.Context(site.kdc.kinit(ALICE, "foreign"), f"{other}@{REALM}")
    expect_rejection(site, lambda it: it.log_in(foreign), "another service's ticket")
    site.expect_audit(f"{other}@{REALM}")

    cache = site.kdc.kinit(ALICE, "skewed", "-S", SERVICE)
    gss.shift_clock(cache, 3 * CLOCK_SKEW_S)
    expect_token_rejection(site, gss.Context(cache, service).first, "a skewed clock")
    site.expect_audit("synchronize the clocks")

    token = site.context(ALICE).first
    for bad in (b"", b"\x60", token[:-1], token[:-1] + bytes([token[-1] ^ 1]), bytes(50_000)):
        expect_token_rejection(site, bad, f"{len(bad)} corrupt bytes")
    layer = gss.INTEGRITY_LAYER
    expect_rejection(site, lambda it: it.log_in(site.context(ALICE), layer), "a security layer")
    site.kdc.add("unmapped")
    expect_rejection(site, lambda it: it.log_in(site.context("unmapped")), "a name with @")
    site.expect_audit("rule 3 leaves")

    first = int(time.time()) + SHORT_LIFETIME_S
    cache = site.kdc.kinit(ALICE, "expiring", "-S", SERVICE, "-l", f"{SHORT_LIFETIME_S}s")
    gss.hide_expiry(cache, range(first - 1, int(time.time()) + SHORT_LIFETIME_S + 1))
    with gss.Connection(site.address) as connection:
        connection.log_in(gss.Context(cache, service))
    eventually(lambda: expect_token_rejection(site, gss.Context(cache, service).first, "expiry"))
    site.expect_audit("Ticket expired")


def replays(site: Site) -> None:
    """A replay fails on every shard and listener, also if its unencrypted options differ."""
    token = site.context(ALICE).first
    changed = token.replace(MUTUAL_OPTIONS, MUTUAL_OPTIONS[:-1] + b"\0", 1)
    check(changed != token, "the token has no options")
    with ExitStack() as stack:
        # Connections that are open together are on different shards.
        first, *others = (stack.enter_context(gss.Connection(site.address)) for _ in range(5))
        first.send(token)
        for connection, replay in zip(others, (token, token, changed, changed), strict=True):
            with suppress(gss.Rejected):
                connection.send(replay)
                raise Mismatch("the broker accepted a replay")
    expect_token_rejection(site, token, "a replay", site.cluster.nodes[0].at("CONTROLLER"))


def lenient_rules(site: Site) -> None:
    """Two settings admit a principal that Kafka rejects, and Ringlog warns of both."""
    rules = "sasl.kerberos.principal.to.local.rules"
    site.kdc.add("lenient")
    for name, key, value in (("empty", rules, ""), ("prefixed", f"gssapi.{rules}", "DEFAULT")):
        overrides = {
            f"listener.name.client.{rules}": "RULE:[1:$1](nobody)",
            f"listener.name.client.{key}": value,
        }
        with closing(site.start_cluster(name, site.cluster.binary, 1, overrides)) as cluster:
            (node,) = cluster.nodes
            is_admitted = False
            with gss.Connection(node.address) as client, suppress(gss.Rejected, ConnectionError):
                client.log_in(site.context("lenient")).call("Metadata", 4, {"Topics": []})
                is_admitted = True
        check_equal(is_admitted, not site.is_kafka, f"admitted with {name} rules")
        check(site.is_kafka or f"client.{key}`" in node.log.read_text(), f"no warning of {key}")


def client_mistakes(site: Site) -> None:
    """Each mistake in a client's settings has its own message."""
    kdc, keytab = site.kdc, site.kdc.keytab(ALICE)
    login = site.keytab_login(ALICE)

    def fails(login: dict[str, str], *texts: str, at: str | None = None, **more: object) -> None:
        patience = {"default.api.timeout.ms": "3000", "request.timeout.ms": "3000"}
        expect_failure(site.ringlog("topic list", login | patience, at), *texts, **more)

    fails(site.keytab_login(ALICE, kdc.directory / "absent"), "keytab", "No such file")
    fails(site.keytab_login(ALICE, kdc.configuration), "is not a keytab")
    fails(site.keytab_login("bob", keytab), f"bob@{REALM}", "klist -k")
    fails(site.keytab_login("alice@OTHER.TEST", keytab), "alice@OTHER.TEST", "klist -k")
    stale = kdc.add("stale")
    kdc.rotate("stale", kdc.directory / "current.keytab")
    fails(site.keytab_login("stale", stale), "key differs from the KDC's")
    kdc.admin("delprinc", "-force", "stale")
    fails(site.keytab_login("stale", stale), "not found in Kerberos database", "its realm")
    fails(login | {"sasl.kerberos.service.name": "kafak"}, f"kafak/{HOST}", "service.name")
    fails(login, "kafka/127.0.0.1", "host name", at=site.address.replace(HOST, "127.0.0.1"))
    fails(site.cache_login(kdc.directory / "absent.cache"), "run kinit")
    fails(login, "krb5.conf", "No such file", KRB5_CONFIG=kdc.directory / "absent.conf")
    closed = kdc.client_configuration("closed.conf", free_port())
    fails(login, "Cannot contact any KDC", KRB5_CONFIG=closed)
    closed.write_text(closed.read_text().replace(f"{REALM} = ", "OTHER.TEST = "))
    fails(login, "Cannot find KDC for realm", KRB5_CONFIG=closed)
    cache = kdc.kinit(ALICE, "skewed-client")
    process.run(["kvno", "-c", cache, SERVICE])
    gss.shift_clock(cache, 3 * CLOCK_SKEW_S)
    fails(site.cache_login(cache), "audit log says why")


def hung_kdc(site: Site) -> None:
    """While the KDC hangs, a client with a ticket logs in, and one without it gets the cause."""
    context = site.context(ALICE)
    # MIT's library wants to replace a ticket that has less than 30 seconds left.
    cache = site.kdc.kinit(ALICE, "brief", "-l", "29s")
    process.run(["kvno", "-c", cache, SERVICE])
    site.kdc.process.send_signal(signal.SIGSTOP)
    try:
        process.run(site.ringlog("topic list", site.cache_login(cache)))
        with gss.Connection(site.address) as connection:
            brokers = connection.log_in(context).call("Metadata", 4, {"Topics": []})["Brokers"]
            check(len(brokers) == 3, f"the cluster has {brokers}")
        patience = {"default.api.timeout.ms": "3000", "request.timeout.ms": "3000"}
        command = site.ringlog("topic list", site.keytab_login(ALICE) | patience, site.address)
        expect_failure(command, "no KDC responded")
    finally:
        site.kdc.process.send_signal(signal.SIGCONT)


ALL = (bad_tickets, replays, lenient_rules, client_mistakes, hung_kdc)
