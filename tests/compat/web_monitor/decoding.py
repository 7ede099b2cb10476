"""The browser test's step for decoding and the schema pages, with a mock schema registry."""

import json
import uuid
from http.server import BaseHTTPRequestHandler
from urllib.parse import urlsplit

from confluent_kafka import Producer
from playwright.sync_api import expect

from driver.records import check_equal
from web_monitor.browser import CLUSTER
from web_monitor.environment import ROOT
from web_monitor.journey import Journey
from web_monitor.servers import TIMEOUT_S, wait_for

SAMPLES = json.loads((ROOT / "tests" / "data" / "serialized.json").read_text())
GUID = uuid.UUID(int=1)
RESPONSES = SAMPLES["registry"] | {f"/schemas/guids/{GUID}": {"schema": '"string"'}}
MESSAGES = f"{CLUSTER}/messages?topic=avro&order=oldest"


class Registry(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = RESPONSES.get(urlsplit(self.path).path)
        self.send_response(200 if body else 404)
        self.end_headers()
        self.wfile.write(json.dumps(body or {"error_code": 40401}).encode())

    def log_message(self, *_: object) -> None:
        pass


def produce(journey: Journey) -> None:
    producer = Producer({"bootstrap.servers": journey.nodes.bootstrap, "enable.idempotence": True})
    for sample in (SAMPLES["records"][0], SAMPLES["records"][3], SAMPLES["bad"][0]):
        producer.produce("avro", bytes.fromhex(sample["hex"]), (42).to_bytes(8))
    producer.produce("avro", b"\x0eby GUID", headers={"__value_schema_id": b"\1" + GUID.bytes})
    check_equal(producer.flush(TIMEOUT_S), 0, "unsent records")
    path = f"{CLUSTER}/topics?q=avro"
    wait_for("the topic", lambda: journey.monitor.json(path)["topics"]["rows"])


def decode_records(journey: Journey) -> None:
    user = journey.admin
    user.open(f"{CLUSTER}/topics")
    user.dialog("create", {"name": "avro", "partitions": "1"})
    produce(journey)
    user.open(MESSAGES)
    expect(user(".record")).to_contain_text(["<b>Köln", '"city":"Lyon"', "ends early", "Avro"])
    user.dialog("send", {"value": "{}"}, refusal="field id")
    user.dialog("send", {"value": SAMPLES["records"][0]["value"].replace("SHIPPED", "NEW")})
    user.dialog("decoding", {"key": "int32"})
    expect(user("#records")).to_contain_text("expected 4 bytes, found 8")
    user.dialog("decoding", {"key": "auto"})
    user.open(f"{MESSAGES}&filter=NEW&limit=1")
    user.follow(user(".decoding a"))
    with user.page.expect_navigation():
        user.fill("form.controls", {"compare": "1"})
    expect(user(".diff .removed")).to_contain_text(['"type": "int"'])
    query = f"{CLUSTER}/sql?query=SELECT key, json->>'$.to.city', decode_error FROM avro"
    user.tour_in_every_style({
        "schema": user.page.url, "schemas": f"{CLUSTER}/schemas", "decoded": MESSAGES,
        "avro": f"{MESSAGES}&limit=1", "undecoded": f"{MESSAGES}&offset=2&limit=1",
        "decoded-sql": query,
    })
    expect(user("#result tbody tr").nth(1)).to_have_text("42LyonNULL")
    user.open(MESSAGES)
    user.dialog("delete", {"confirm": "avro"})
