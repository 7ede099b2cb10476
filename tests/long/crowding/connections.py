"""Crowds of connections: TLS and SCRAM storms, stalled handshakes, and requests for all topics."""

import asyncio
import base64
import functools
import hashlib
import hmac
import random
import secrets
import ssl
import struct
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack

import frames
from crowding.bed import Bed, Crowd, CrowdedNodes
from driver import process
from driver.broker import free_port
from driver.nodes import Node
from driver.records import check, check_equal

METADATA, SASL_HANDSHAKE, SASL_AUTHENTICATE = 3, 17, 36
HOST = "127.0.0.1"
USER, PASSWORD, MECHANISM = "crowd", "crowd-secret", "SCRAM-SHA-256"
ATTEMPTS_MAX = 60
# The Java client's socket.connection.setup.timeout.ms.
ATTEMPT_TIMEOUT_S = 10
CALM_COUNT_MAX, CALM_CONCURRENCY = 100, 4
STALLED_LIMIT = 64
# The header of a TLS record whose body never follows.
PARTIAL_HELLO = bytes([22, 3, 1, 1, 0, 1])

Ask = Callable[[bytes], Awaitable[bytes]]


class SecuredNodes(CrowdedNodes):
    """Adds an SSL and a SASL_SSL listener. A large key makes the broker slower than its clients."""

    def format(self, settings: dict[str, object]) -> None:
        key, certificate = self.directory / "key.pem", self.directory / "certificate.pem"
        process.run([
            "openssl", "req", "-x509", "-newkey", "rsa:4096", "-nodes", "-subj", "/CN=crowd",
            "-addext", f"subjectAltName=IP:{HOST}", "-keyout", key, "-out", certificate,
        ])
        self.store = self.directory / "store.pem"
        self.store.write_text(key.read_text() + certificate.read_text())
        self.context = ssl.create_default_context(cafile=certificate)
        self.ports = {each: {"SSL": free_port(), "SASL_SSL": free_port()} for each in self.all}
        self.format_options += ["--add-scram", f"{MECHANISM}=[name={USER},password={PASSWORD}]"]
        super().format(settings)

    def listeners(self, node: Node) -> dict[str, object]:
        settings = super().listeners(node)
        added = "".join(f",{name}://{HOST}:{port}" for name, port in self.ports[node.id].items())
        return settings | {
            "listeners": f"{settings['listeners']}{added}",
            "listener.security.protocol.map":
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.store,
            "sasl.enabled.mechanisms": MECHANISM,
        }


@functools.cache
def client_key(salt: str, iterations: str) -> bytes:
    salted = hashlib.pbkdf2_hmac(
        "sha256", PASSWORD.encode(), base64.b64decode(salt), int(iterations)
    )
    return hmac.digest(salted, b"Client Key", "sha256")


async def authenticate(ask: Ask) -> None:
    async def exchange(token: str) -> str:
        body = struct.pack(">i", len(token)) + token.encode()
        response = await ask(frames.frame(SASL_AUTHENTICATE, 0, body))
        error, message_size = struct.unpack_from(">hh", response, 4)
        check_equal(error, 0, "error of SaslAuthenticate")
        return response[12 + max(message_size, 0):].decode()

    await ask(frames.frame(SASL_HANDSHAKE, 1, frames.text(MECHANISM)))
    first = f"n={USER},r={secrets.token_hex(8)}"
    challenge = await exchange(f"n,,{first}")
    fields = dict(each.split("=", 1) for each in challenge.split(","))
    key, final = client_key(fields["s"], fields["i"]), f"c=biws,r={fields['r']}"
    signed = f"{first},{challenge},{final}".encode()
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
    await exchange(f"{final},p={base64.b64encode(proof).decode()}")


async def attempt(bed: Bed, listener: str) -> None:
    port = bed.nodes.ports[bed.node.id][listener]
    reader, writer = await asyncio.open_connection(HOST, port, ssl=bed.nodes.context)

    async def ask(request: bytes) -> bytes:
        writer.write(request)
        return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))

    try:
        await ask(frames.api_versions())
        if listener == "SASL_SSL":
            await authenticate(ask)
    finally:
        writer.transport.abort()


async def connect_all(bed: Bed, listener: str, count: int, concurrency: int) -> float:
    """Connects clients that retry after a failure, and returns the connections per second."""
    permits, starting = asyncio.Semaphore(concurrency), asyncio.Lock()

    async def connect() -> None:
        async with permits:
            for _ in range(ATTEMPTS_MAX):
                # One start in each iteration of the event loop. A thousand would take seconds, and
                # the clients that the broker has admitted would time out in this process.
                async with starting:
                    await asyncio.sleep(0)
                try:
                    return await asyncio.wait_for(attempt(bed, listener), ATTEMPT_TIMEOUT_S)
                except (OSError, EOFError):
                    await asyncio.sleep(random.uniform(0.8, 1.2))
        raise AssertionError(f"a client failed to connect {ATTEMPTS_MAX} times")

    began = time.monotonic()
    await asyncio.gather(*(connect() for _ in range(count)))
    return count / (time.monotonic() - began)


def calm_rate(bed: Bed, listener: str) -> float:
    return asyncio.run(connect_all(bed, listener, min(bed.count, CALM_COUNT_MAX), CALM_CONCURRENCY))


def compare_rates(bed: Bed, calm: float, crowded: float) -> None:
    bed.note("connections", bed.count)
    bed.note("calm_per_s", round(calm))
    bed.note("crowded_per_s", round(crowded))
    bed.note("dropped", bed.metric("ringlog_handshakes_dropped_total"))
    if bed.is_long:
        check(crowded >= calm / 2, f"{crowded:.0f} connections a second, but {calm:.0f} when calm")


def storm(listener: str, bed: Bed) -> None:
    calm = calm_rate(bed, listener)
    compare_rates(bed, calm, asyncio.run(connect_all(bed, listener, bed.count, bed.count)))


def connect_many(stack: ExitStack, address: str, count: int) -> list[frames.Connection]:
    connections = []
    for _ in range(count):
        connections.append(frames.Connection(address))
        stack.callback(connections[-1].socket.close)
    return connections


def stall(bed: Bed) -> None:
    calm = calm_rate(bed, "SSL")
    address = f"{HOST}:{bed.nodes.ports[bed.node.id]['SSL']}"
    with ExitStack() as stack:
        for _ in range(bed.count):
            connect_many(stack, address, 1)[0].send(PARTIAL_HELLO)
        incomplete = bed.metric("ringlog_handshakes")
        check(incomplete <= bed.metric("ringlog_handshakes_limit"), f"{incomplete} handshakes")
        compare_rates(bed, calm, calm_rate(bed, "SSL"))


def listed_topics(bed: Bed) -> list[str]:
    return [f"listed-{index}" for index in range(1000 if bed.is_long else 20)]


def list_all_topics(bed: Bed) -> None:
    request, last = frames.frame(METADATA, 1, struct.pack(">i", -1)), listed_topics(bed)[-1]
    with ExitStack() as stack:
        connections = connect_many(stack, bed.address, bed.count)
        for connection in connections:
            connection.ask(frames.api_versions())
        for connection in connections:
            connection.send(request)
        for connection in connections:
            check(frames.text(last) in connection.receive(), f"a response lacks {last}")
    bed.note("connections", bed.count)
    bed.note("shared_responses", bed.metric("ringlog_metadata_cache_hits_total"))


CROWDS: dict[str, Crowd] = {
    "tls-storm": Crowd(functools.partial(storm, "SSL"), 1500, nodes=SecuredNodes),
    "scram-storm": Crowd(functools.partial(storm, "SASL_SSL"), 1500, nodes=SecuredNodes),
    "stalled-handshakes": Crowd(
        stall, 3000, settings={"shard.handshakes.max": STALLED_LIMIT}, nodes=SecuredNodes
    ),
    "all-metadata": Crowd(
        list_all_topics, 3000, prepare=lambda bed: bed.create_topics(listed_topics(bed), 1)
    ),
}
