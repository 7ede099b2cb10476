"""The steps of the browser test, in order. librdkafka independently checks each change."""

import csv
import json
import re
import time
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from playwright.sync_api import expect

from driver import wire
from driver.nodes import Nodes
from driver.records import check, check_equal
from web_monitor.browser import CLUSTER, User
from web_monitor.servers import TIMEOUT_S, Monitor, Receiver, wait_for

TOPIC, GROUP = "orders", "billing"
ORDER_COUNT = 300
MARKUP = '=1+1 <img src=x onerror="document.title=1">'
LIST_TRANSACTIONS = 66
VIEWER_PASSWORD = "viewer password"

CLUSTER_PAGES = {"dashboard": CLUSTER} | {
    path.replace("/", "-"): f"{CLUSTER}/{path}"
    for path in (
        "wall", "brokers", "brokers/1", "brokers/balance", "brokers/transactions",
        "brokers/mirrors", "topics", "messages", "sql", "consumers", "metrics", "latency",
        "security/users", "security/acls", "security/quotas",
    )
} | {f"latency-{tab}": f"{CLUSTER}/latency?tab={tab}" for tab in ("slow", "cores", "apis")}
MONITOR_PAGES = {
    path.replace("/", "-"): f"/{path}"
    for path in (
        "alerts", "alerts/history", "alerts/rules", "alerts/channels", "alerts/silences",
        "alerts/silences/new", "users", "audit", "account",
    )
}
TOPIC_PAGES = {
    "topic": f"{CLUSTER}/topics/{TOPIC}",
    "topic-messages": f"{CLUSTER}/messages?topic={TOPIC}",
    "topic-consumers": f"{CLUSTER}/topics/{TOPIC}/consumers",
    "topic-configuration": f"{CLUSTER}/topics/{TOPIC}/configuration",
}
GROUP_PAGES = {
    "group": f"{CLUSTER}/consumers/group?id={GROUP}",
    "group-reset": f"{CLUSTER}/consumers/reset?id={GROUP}",
}
CHANGES = [
    *(f"{CLUSTER}/{path}" for path in (
        "topics", "brokers/elect", "brokers/reassign", "brokers/reassign/cancel",
        "brokers/1/configuration", f"consumers/reset?id={GROUP}", f"consumers/delete?id={GROUP}",
    )),
    *(f"{CLUSTER}/topics/{TOPIC}/{action}"
      for action in ("configuration", "partitions", "records", "empty", "delete")),
    *(f"{CLUSTER}/security/{path}" for path in (
        "users", "users/password", "users/delete", "acls", "acls/delete", "quotas", "quotas/delete",
    )),
    "/alerts/rules", "/alerts/rules/1", "/alerts/rules/1/delete", "/alerts/silences",
    "/alerts/silences/1/delete", "/alerts/channels", "/alerts/channels/1",
    "/alerts/channels/1/test", "/alerts/channels/1/delete", "/users", "/users/viewer",
    "/users/admin/delete",
]


@dataclass
class Journey:
    admin: User
    viewer: User
    monitor: Monitor
    nodes: Nodes
    webhook: Receiver
    mail: Receiver

    def __post_init__(self) -> None:
        self.settings = {"bootstrap.servers": self.nodes.bootstrap, "log_level": 0}
        self.client = AdminClient(self.settings)
        self.first_time_ms = (int(time.time()) - ORDER_COUNT) * 1000

    def produce(self, numbers: range) -> None:
        """Order N goes to partition N % 3, one second after order N - 1."""
        producer = Producer(self.settings | {"compression.type": "zstd"})
        for number in numbers:
            city = ("Lisbon", "北京", "Nairobi")[number % 3]
            order = {"order": number, "city": city, "total": number % 50 + 0.5, "paid": True}
            producer.produce(
                TOPIC, json.dumps(order, ensure_ascii=False), f"customer-{number % 7}",
                partition=number % 3, headers={"source": "shop"},
                timestamp=self.first_time_ms + min(number, ORDER_COUNT) * 1000,
            )
        check_equal(producer.flush(TIMEOUT_S), 0, "undelivered records")

    def consumer(self, group: str, protocol: str = "classic") -> Consumer:
        own = {"group.id": group, "client.id": f"{group}-worker", "group.protocol": protocol}
        start = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
        # Members must stay in their group without polling, also on a slow machine.
        return Consumer(self.settings | own | start | {"max.poll.interval.ms": 3_600_000})

    def replicas(self) -> dict[int, list[int]]:
        topic = self.client.list_topics(timeout=TIMEOUT_S).topics.get(TOPIC)
        return {each.id: each.replicas for each in topic.partitions.values()} if topic else {}

    def add_topic(self, name: str, partition_count: int = 1) -> None:
        """Creates a topic on all nodes, and waits until the monitor has its offsets."""
        self.nodes.create_topic(name, partition_count, {})

        def is_listed() -> bool:
            rows = self.monitor.json(f"{CLUSTER}/topics?q={name}")["topics"]["rows"]
            return [each["records"] for each in rows if each["name"] == name] == [0]

        wait_for(f"topic {name}", is_listed)

    def log_in(self) -> None:
        self.admin.log_in("admin", self.monitor.password)
        expect(self.admin("#broker-list tr")).to_have_count(3)
        self.admin.tour("empty", CLUSTER_PAGES | MONITOR_PAGES)

    def create_a_topic(self) -> None:
        user = self.admin
        user.open(f"{CLUSTER}/topics")
        too_many = {"name": TOPIC, "partitions": "3", "replication_factor": "4"}
        user.dialog("create", too_many, refusal="INVALID_REPLICATION_FACTOR")
        user.dialog("create", {"replication_factor": "3", "retention_ms": "86400000"})
        expect(user(".notice")).to_contain_text(f"Created {TOPIC}")
        wait_for("three partitions", lambda: len(self.replicas()) == 3)
        wait_for("the topic", lambda: self.monitor.json(f"{CLUSTER}/topics")["topics"]["total"])
        user.tour("empty", TOPIC_PAGES)
        user.dialog("edit-retention.ms", {"value": "172800000"})

        def retention() -> str:
            (result,) = self.client.describe_configs([ConfigResource("topic", TOPIC)]).values()
            return result.result(TIMEOUT_S)["retention.ms"].value

        wait_for("the new retention", lambda: retention() == "172800000")

    def send_and_browse(self) -> None:
        user = self.admin
        self.produce(range(ORDER_COUNT))
        user.dialog("send", {"key": "typed", "value": MARKUP, "headers": "a=b", "partition": "0"})
        expect(user(".notice")).to_contain_text("partition 0 at offset 100")
        expect(user(".record summary").first).to_contain_text(MARKUP)
        expect(user(".record img")).to_have_count(0)
        user.follow(user("a[rel=next]"))
        expect(user(".record summary").first).to_contain_text('"order": 250,')

        zone = timezone(timedelta(hours=8))
        start = datetime.fromtimestamp(self.first_time_ms / 1000 + 100, zone)
        shown = start.strftime("%Y-%m-%d %H:%M:%S.000 +08:00")
        user.fill(".controls", {"from": "time", "time": shown})
        user.submit(".controls", {"filter": "北京"})
        expect(user(".record time").first).to_have_text(shown)
        expect(user(".record mark").nth(1)).to_have_text("北京")
        user(".record summary").first.click()
        expect(user(".record[open] .string").first).to_have_text('"北京"')
        user.shoot("messages-search", is_full=False)
        user.follow(user(".segments a:has-text('Hex')"))
        user(".record summary").first.click()
        expect(user(".record[open] pre").nth(1)).to_contain_text("00000000  7b 22 6f")
        user.shoot("messages-hex", is_full=False)

        user.open(TOPIC_PAGES["topic-messages"])
        with user.page.expect_download() as download:
            user("a:has-text('CSV')").click()
        with open(download.value.path(), encoding="utf-8-sig", newline="") as file:
            rows = list(csv.DictReader(file))
        check_equal((len(rows), rows[0]["value"]), (ORDER_COUNT + 1, f"'{MARKUP}"), "the export")

    def query(self) -> None:
        user = self.admin
        user.open(f"{CLUSTER}/sql")
        query = (
            f"SELECT json->>'city' AS city, count(*) AS orders, sum(json->>'total') AS total\n"
            f"FROM {TOPIC}\nWHERE offset < 100\nGROUP BY city"
        )
        user("[name=query]").fill(query)
        with user.page.expect_navigation():
            user.page.keyboard.press("Control+Enter")
        expect(user("#result tbody tr")).to_have_count(3)
        expect(user("#result tbody tr").last).to_contain_text("北京100")
        user.shoot("sql-result")
        user.open(f"{CLUSTER}/sql")
        examples = user("#examples button").all()
        for number, example in enumerate(examples):
            user.follow(example)
            check(user("#result tbody tr").count() > 0, f"example {number} returns no rows")
            user.shoot(f"sql-example-{number}")
        user.submit(".editor", {"query": "SELECT * FROM monitor_users"})
        expect(user("main .banner.bad")).to_contain_text("There is no topic monitor_users")
        expect(user("#history tr")).to_have_count(len(examples) + 2)
        user.shoot("sql-error")
        endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "
        endless += "SELECT randomblob(100000) FROM n ORDER BY -i"
        user.submit(".editor", {"query": endless})
        expect(user("main .banner.bad")).to_contain_text("exceeded its memory limit")

    def add_an_alert(self) -> None:
        user, form = self.admin, "main form.card"
        user.open("/alerts/channels/new")
        url = f"http://127.0.0.1:{self.webhook.port}/"
        user.submit(form, {"name": "Hook", "kind": "webhook", "url": url})
        user.open("/alerts/channels/new")
        user.fill(form, {
            "name": "Mail", "kind": "mail", "host": "127.0.0.1", "port": str(self.mail.port),
            "security": "none", "from": "monitor@example.com", "to": "team@example.com",
        })
        user.shoot("alerts-channel")
        user.submit(form, {})
        user.open("/alerts/rules/new")
        for box in user("[name=channels]").all():
            box.check()
        user.fill(form, {
            "name": "Billing lag", "kind": "lag", "threshold": "400", "for_seconds": "0",
            "pattern": GROUP,
        })
        user.shoot("alerts-rule")
        user.submit(form, {})

    def watch_lag_grow(self) -> None:
        user = self.admin
        self.members = [self.consumer(GROUP), self.consumer("audit", "consumer")]
        for member in self.members:
            member.subscribe([TOPIC])
        for member in self.members:
            wait_for("a record", lambda member=member: member.poll(0.1))
        user.open(f"{CLUSTER}/consumers")
        expect(user("#groups td:last-child")).to_have_text(["Lag unknown"] * 2)
        expect(user("#groups td:nth-child(6)")).to_have_text(["–"] * 2)
        for member in self.members:
            offsets = [TopicPartition(TOPIC, index, 10) for index in range(3)]
            member.commit(offsets=offsets, asynchronous=False)
        for group in ("audit", GROUP):
            expect(user(f"#groups tr:has-text('{group}')")).to_contain_text("271")
        user.page.set_viewport_size({"width": 375, "height": 800})
        expect(user("#groups td:text-is('271')").first).to_be_in_viewport(ratio=1)
        expect(user("#groups .trend").first).to_be_visible()
        user.shoot("phone-consumers")
        user.resize("wide")
        user.open(f"{CLUSTER}/consumers/group?id=audit")
        expect(user("#members")).to_contain_text(re.compile(f"audit-worker.*{TOPIC} 0–2", re.S))
        user.open(GROUP_PAGES["group"])
        expect(user("#members")).to_contain_text(re.compile(f"billing-worker.*{TOPIC} 0–2", re.S))
        expect(user("#totals strong").nth(1)).to_have_text(re.compile(r"([4-9]|\d\d)(\.\d+)? min"))
        check_equal(self.webhook.received, [], "alerts below the threshold")
        self.produce(range(ORDER_COUNT, 2 * ORDER_COUNT))
        expect(user("#totals strong").first).to_have_text("571")

    def receive_the_alert(self) -> None:
        notice = wait_for("the webhook", lambda: self.webhook.received)[0]
        check_equal((notice["status"], notice["alerts"][0]["subject"]), ("firing", GROUP), "alert")
        message = wait_for("the mail", lambda: self.mail.received)[0]
        check_equal(message["to"], "team@example.com", "the recipient")
        check("Billing lag" in message["subject"], f"the subject is {message['subject']}")
        check(GROUP in message.get_body(("plain",)).get_content(), "the mail omits the group")
        self.admin.open(CLUSTER_PAGES["wall"])
        expect(self.admin("#health")).to_contain_text("Alerts: 1")

    def inspect_latency(self) -> None:
        user = self.admin
        user.open(CLUSTER_PAGES["latency"])
        if self.nodes.is_kafka:
            expect(user("main .empty")).to_contain_text("Apache Kafka does not provide")
            return
        expect(user("#stages")).to_contain_text("Waiting for the disk write")
        expect(user(".chart .plot")).to_have_count(4)
        user.follow(user(".segments a:has-text('Fetch')"))
        expect(user("#stages")).to_contain_text("Waiting for records")
        user.shoot("latency-fetch")
        user.follow(user(".tabs a:has-text('Slowest requests')"))
        expect(user("#slow-requests .cause small").first).not_to_be_empty()
        user.follow(user(".tabs a:has-text('Load per shard')"))
        expect(user("#cores progress")).to_have_count(3)
        expect(user(".chart .plot")).to_have_count(4)
        with user.page.expect_navigation():
            user("[name=broker]").select_option("2")
        expect(user("#cores tbody tr")).to_have_text([re.compile("Broker 2, shard 0")])

    def visit_every_page(self) -> None:
        user, pages = self.admin, CLUSTER_PAGES | TOPIC_PAGES | GROUP_PAGES | MONITOR_PAGES
        user.tour_in_every_style(pages)
        for path in pages.values():
            if not path.endswith(("/transactions", "/acls")):
                self.monitor.json(path)

    def refuse_a_viewer(self) -> None:
        self.admin.open("/users")
        self.admin.dialog("add", {"name": "viewer", "password": VIEWER_PASSWORD, "role": "viewer"})
        user = self.viewer
        user.log_in("viewer", VIEWER_PASSWORD)
        pages = CLUSTER_PAGES | TOPIC_PAGES | GROUP_PAGES
        for name in ("topics", "security-users", "security-quotas", "topic-configuration", "group"):
            user.open(pages[name])
            expect(user("[data-open]")).to_have_count(0)
        token = user("[name=csrf]").first.input_value()
        for path in CHANGES:
            response = user.context.request.post(f"/api{path}", form={"csrf": token})
            check_equal(response.status, 403, f"status of a viewer's POST to {path}")
            check("role" in response.json()["error"], f"{path} is refused for another reason")

    def reset_offsets(self) -> None:
        user = self.admin
        user.open(GROUP_PAGES["group-reset"])
        user.submit(".controls", {"to": "latest"})
        expect(user("#preview header")).to_contain_text("Records skipped: 571")
        user.shoot("group-reset-preview")
        user.dialog("apply", {"confirm": GROUP}, refusal="active members")
        for member in self.members:
            member.close()
        user.dialog("apply", {"confirm": GROUP})
        expect(user("#totals strong").first).to_have_text("0")
        reader = self.consumer(GROUP)
        committed = reader.committed([TopicPartition(TOPIC, each) for each in range(3)], TIMEOUT_S)
        reader.close()
        check_equal([each.offset for each in committed], [201, 200, 200], "committed offsets")
        wait_for("the recovery notice", lambda: self.webhook.received[-1]["status"] == "resolved")
        wait_for("the recovery mail", lambda: len(self.mail.received) == 2)

    def review_alerts(self) -> None:
        user = self.admin
        user.open(MONITOR_PAGES["alerts-history"])
        expect(user("#alerts tbody tr")).to_contain_text(f"Group {GROUP}")
        user.shoot("full-alerts-history")
        user.open(MONITOR_PAGES["alerts-silences-new"])
        user.submit("main form.card", {"pattern": "audit", "comment": "Reprocessing"})
        expect(user("#silences tbody tr")).to_contain_text("Reprocessing")
        user.shoot("full-alerts-silences")
        user.follow(user("#silences button"))
        expect(user("#silences")).to_contain_text("Nothing is silenced")

    def follow_the_tail(self) -> None:
        user = self.admin
        user.open(TOPIC_PAGES["topic-messages"])
        user.follow(user("#live"))
        for number in (1000, 1001):
            self.produce(range(number, number + 1))
            expect(user(".record summary").first).to_contain_text(f'"order": {number},')
        expect(user(".record")).to_have_count(52)
        user.shoot("messages-live", is_full=False)

    def see_a_transaction(self) -> None:
        if LIST_TRANSACTIONS not in wire.served(self.nodes[1].address):
            print("skipped: the brokers do not support transactions")
            return
        user, producer = self.admin, Producer(self.settings | {"transactional.id": "checkout-1"})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce(TOPIC, "never committed", partition=1)
        producer.flush(TIMEOUT_S)
        user.open(CLUSTER_PAGES["brokers-transactions"])
        expect(user("#transactions tbody tr")).to_contain_text(
            re.compile(f"checkout-1.*Ongoing.*{TOPIC} 1", re.S)
        )
        user.tour_in_every_style({"transactions": CLUSTER_PAGES["brokers-transactions"]}, "open")
        producer.abort_transaction(TIMEOUT_S)
        expect(user("#transactions")).to_contain_text("No transaction is open")
        producer.begin_transaction()
        producer.produce(TOPIC, "really committed", partition=1)
        producer.commit_transaction(TIMEOUT_S)

        def found(committed: str) -> list[str]:
            query = f"topic={TOPIC}&filter=committed&committed={committed}"
            page = self.monitor.json(f"{CLUSTER}/messages?{query}")
            return [each["value"]["data"] for each in page["records"]]

        check_equal(wait_for("the commit", lambda: found("true")), ["really committed"], "records")
        check_equal(found("false"), ["really committed", "never committed"], "all records")

    def reassign_and_elect(self) -> None:
        user, target = self.admin, self.replicas()[0][:0:-1]
        user.open(CLUSTER_PAGES["brokers-balance"])
        fields = {"topic": TOPIC, "partition": "0", "replicas": ", ".join(map(str, target))}
        user.dialog("reassign", fields, refusal="reduces the number of replicas", field="confirm")
        current = ", ".join(map(str, self.replicas()[0]))
        expect(user("#reassign [data-load]")).to_have_text(f"Current replicas: {current}")
        user.dialog("reassign", {"confirm": TOPIC})
        wait_for("the reassignment", lambda: self.replicas()[0] == target)
        user.dialog("reassign", fields | {"replicas": f"{target[1]}, {target[0]}"})
        expect(user("#flagged")).to_contain_text("Not the preferred leader")
        user.shoot("balance-electable")
        user.follow(user("#balance button"))
        expect(user("#balance")).to_contain_text("No election is needed")

    def lose_a_broker(self) -> None:
        user = self.admin
        user.open(CLUSTER)
        self.nodes.stop(3)
        expect(user("#problems")).to_contain_text("down or unreachable: 3.")
        expect(user("#problems")).to_contain_text("Under-replicated partitions")
        expect(user("#cluster-health .dot:is(.warn, .bad)")).to_have_count(1)
        names = ("dashboard", "wall", "brokers", "brokers-balance", "topics")
        pages = {name: CLUSTER_PAGES[name] for name in names} | {"topic": TOPIC_PAGES["topic"]}
        user.tour("degraded", pages)
        user.open(TOPIC_PAGES["topic-messages"])
        expect(user(".record")).to_have_count(50)

    def delete_the_topic(self) -> None:
        user = self.admin
        user("[data-open=delete]").click()
        expect(user("dialog[open] .danger")).to_be_disabled()
        user.page.keyboard.press("Escape")
        user.dialog("delete", {"confirm": TOPIC})
        expect(user("#topics")).to_contain_text("There are no topics")
        wait_for("the deletion", lambda: not self.replicas())

    def lose_the_cluster(self) -> None:
        user = self.admin
        user.open(CLUSTER)
        for node in self.nodes.all.values():
            node.kill()
        expect(user("#outages")).to_contain_text("Cluster default is unreachable")
        expect(user("#totals .stat").first).to_contain_text("–None responds")
        user.shoot("unreachable-dashboard")
