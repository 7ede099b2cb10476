"""Debezium for MySQL in Kafka Connect. At each start it reads its schema history to the end."""

import getpass
import http.client
import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from driver import process
from driver.broker import free_port
from driver.clients import TOOLS
from driver.cluster import TIMEOUT_S, Connection, eventually
from driver.records import check, check_equal
from maven_apps.jvm import Jvm
from transaction.reading import read_all

MYSQL = TOOLS / "mysql" / "bin"
CHANGES, HISTORY = "db.shop.orders", "db-history"
STORAGE = {name: f"connect-{name}" for name in ("config", "offset", "status")}


def sql(port: int, statements: str) -> None:
    client = [MYSQL / "mysql", "--no-defaults", "-h127.0.0.1", f"-P{port}", "-uroot"]
    process.run(client, statements.encode())


@contextmanager
def database(directory: Path) -> Iterator[int]:
    """Runs an empty MySQL server, and yields its port."""
    port, log = free_port(), directory / "mysql.log"
    command = [
        MYSQL / "mysqld", "--no-defaults", f"--user={getpass.getuser()}", f"--log-error={log}",
        f"--datadir={directory / 'mysql'}", f"--socket={directory / 'mysql.sock'}",
        "--bind-address=127.0.0.1", f"--port={port}", "--default-time-zone=+00:00",
    ]
    process.run([*command, "--initialize-insecure"])
    with subprocess.Popen([*command, "--mysqlx=OFF"]) as server:
        try:
            eventually(lambda: check("ready for connections" in log.read_text(), f"see {log}"))
            yield port
        finally:
            server.kill()


@contextmanager
def worker(directory: Path, address: str, rest: str) -> Iterator[Jvm]:
    properties = {
        "bootstrap.servers": address, "group.id": "connect", "listeners": f"http://{rest}",
        "plugin.discovery": "service_load", "offset.storage.partitions": 2,
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
    }
    for name, topic in STORAGE.items():
        properties |= {f"{name}.storage.topic": topic, f"{name}.storage.replication.factor": 1}
    for part in ("key", "value"):
        properties[f"{part}.converter"] = "org.apache.kafka.connect.json.JsonConverter"
    main = "org.apache.kafka.connect.cli.ConnectDistributed"
    jvm = Jvm(main, directory / "connect", properties, TOOLS / "debezium")
    jvm.start()
    try:
        yield jvm
        jvm.stop()
    finally:
        jvm.kill()


def create_connector(directory: Path, rest: str, port: int) -> None:
    config = {
        "connector.class": "io.debezium.connector.mysql.MySqlConnector",
        "database.hostname": "127.0.0.1", "database.port": port, "database.user": "debezium",
        "database.password": "debezium", "database.server.id": 2, "database.include.list": "shop",
        "topic.prefix": "db", "include.schema.changes": False,
        "schema.history.internal.kafka.topic": HISTORY,
        # The stored configuration is mirrored too, so it takes the worker's address.
        "schema.history.internal.kafka.bootstrap.servers":
            f"${{file:{directory}/connect.properties:bootstrap.servers}}",
    }
    with closing(http.client.HTTPConnection(rest, timeout=TIMEOUT_S)) as connection:
        headers = {"Content-Type": "application/json"}
        connection.request("PUT", "/connectors/shop/config", json.dumps(config), headers)
        response = connection.getresponse()
        check(response.status < 300, f"{response.status} {response.read()!r}")


def wait_for_changes(jvm: Jvm, address: str, expected: list[tuple[str, dict[str, int]]]) -> None:
    def are_captured() -> None:
        jvm.check_alive()
        if "unrecoverable exception" in jvm.log.read_text():
            raise RuntimeError(f"the connector's task has failed; see {jvm.log}")
        entries = read_all(address, [(CHANGES, 0)])[CHANGES, 0]
        changes = [json.loads(each.value)["payload"] for each in entries]
        check_equal([(each["op"], each["after"]) for each in changes], expected, "the changes")

    eventually(are_captured)


def run(kafka: Connection, directory: Path, move: Callable[[list[str]], str]) -> None:
    kafka.create_topic(CHANGES, 1)
    rest = f"127.0.0.1:{free_port()}"
    with database(directory) as port:
        sql(port, """
            CREATE USER debezium IDENTIFIED BY 'debezium'; GRANT ALL ON *.* TO debezium;
            CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY);
            INSERT INTO shop.orders VALUES (1)""")
        expected = [("r", {"id": 1})]
        with worker(directory, kafka.address, rest) as jvm:
            eventually(lambda: create_connector(directory, rest, port))
            wait_for_changes(jvm, kafka.address, expected)
            sql(port, "ALTER TABLE shop.orders ADD price INT; INSERT shop.orders VALUES (2, 20)")
            expected.append(("c", {"id": 2, "price": 20}))
            wait_for_changes(jvm, kafka.address, expected)
        # Only the schema history knows the columns of this row.
        sql(port, "INSERT shop.orders VALUES (3, 30); ALTER TABLE shop.orders DROP price")
        address = move([CHANGES, HISTORY, *STORAGE.values()])
        with worker(directory, address, rest) as jvm:
            sql(port, "INSERT shop.orders VALUES (4)")
            expected += [("c", {"id": 3, "price": 30}), ("c", {"id": 4})]
            wait_for_changes(jvm, address, expected)
