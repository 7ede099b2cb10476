"""A SASL GSSAPI client (RFC 4752) on MIT's library, for exchanges that no real client makes."""

import ctypes
import socket
import struct
from ctypes import byref, c_char_p, c_size_t, c_uint32, c_void_p
from pathlib import Path
from typing import Any

from differential.schema import message
from driver import wire
from driver.records import check

MUTUAL, INTEGRITY = 2, 32
NO_LAYER, INTEGRITY_LAYER = b"\1\0\0\0", b"\2\0\1\0"
ERROR_MASK = 0xFFFF0000


class Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))

    @staticmethod
    def of(content: bytes) -> Buffer:
        return Buffer(len(content), ctypes.cast(c_char_p(content), c_void_p))

    def content(self) -> bytes:
        return ctypes.string_at(self.value, self.length) if self.length else b""


class Context:
    """A context with the tickets of a cache. `first` is its first token."""

    def __init__(self, cache: Path, service: str, flags: int = MUTUAL | INTEGRITY) -> None:
        self.library = ctypes.CDLL("libgssapi_krb5.so.2")
        self.flags = flags
        self.handle, self.name = c_void_p(), c_void_p()
        self.call("gss_krb5_ccache_name", str(cache).encode(), None)
        kind = c_void_p.in_dll(self.library, "GSS_KRB5_NT_PRINCIPAL_NAME")
        name = service.encode()
        self.call("gss_import_name", byref(Buffer.of(name)), kind, byref(self.name))
        self.first = self.initiate(b"")

    def call(self, function: str, *arguments: object) -> None:
        minor = c_uint32()
        major = getattr(self.library, function)(byref(minor), *arguments)
        if major & ERROR_MASK:
            raise RuntimeError(f"{function} failed with {major:#x}, {minor.value:#x}")

    def initiate(self, token: bytes) -> bytes:
        output = Buffer()
        self.call(
            "gss_init_sec_context", None, byref(self.handle), self.name, None, self.flags, 0, None,
            byref(Buffer.of(token)), None, byref(output), None, None,
        )
        return output.content()

    def choose(self, offer: bytes, choice: bytes) -> bytes:
        """Verifies the broker's offer of security layers, and returns the last token."""
        plain, token = Buffer(), Buffer()
        self.call("gss_unwrap", self.handle, byref(Buffer.of(offer)), byref(plain), None, None)
        check(plain.content()[:1] == NO_LAYER[:1], f"the broker offers {plain.content()!r}")
        self.call("gss_wrap", self.handle, 0, 0, byref(Buffer.of(choice)), None, byref(token))
        return token.content()


class Rejected(Exception):
    """SaslAuthenticate has failed, or the broker has closed the connection."""


class Connection:
    """After version 0 of the handshake, tokens are frames without a header."""

    def __init__(self, address: str, version: int = 1) -> None:
        self.socket = socket.create_connection(wire.split(address), timeout=60)
        self.version = version
        response = self.call("SaslHandshake", version, {"Mechanism": "GSSAPI"})
        check(response["ErrorCode"] == 0, f"SaslHandshake: {response}")

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def call(self, api: str, version: int, content: dict[str, Any]) -> dict[str, Any]:
        request = message(f"{api}Request")
        tags = b"\0" if version in request.flexible else b""
        body = tags + request.encode(content, version)
        response = wire.exchange(self.socket, request.api_key, version, body)
        return message(f"{api}Response").decode(response[len(tags):], version)

    def send(self, token: bytes, is_last: bool = False) -> bytes:
        try:
            if self.version == 0:
                self.socket.sendall(struct.pack(">i", len(token)) + token)
                if is_last:
                    return b""
                return wire.receive(self.socket, *struct.unpack(">i", wire.receive(self.socket, 4)))
            response = self.call("SaslAuthenticate", 1, {"AuthBytes": token})
        except ConnectionError as failure:
            raise Rejected("closed") from failure
        if response["ErrorCode"] != 0:
            raise Rejected(f"{response['ErrorCode']}: {response['ErrorMessage']}")
        return response["AuthBytes"]

    def log_in(self, context: Context, choice: bytes = NO_LAYER) -> Connection:
        challenge = self.send(context.first)
        if context.flags & MUTUAL:
            challenge = self.send(context.initiate(challenge))
        self.send(context.choose(challenge, choice), is_last=True)
        return self


def shift_clock(cache: Path, seconds: int) -> None:
    """Sets the offset between this machine's clock and the KDC's in a cache file's header."""
    content = cache.read_bytes()
    header = bytes.fromhex("0504 000c 0001 0008")
    check(content.startswith(header), "the ticket cache has no time offset")
    cache.write_bytes(header + struct.pack(">i", seconds) + content[len(header) + 4:])


def hide_expiry(cache: Path, expiry_times: range) -> None:
    """Makes the client believe that a ticket which expires at one of these times lasts an hour."""
    content = cache.read_bytes()
    for time in expiry_times:
        content = content.replace(struct.pack(">I", time), struct.pack(">I", time + 3600))
    cache.write_bytes(content)
