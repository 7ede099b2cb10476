"""A relay on loopback in front of an S3 server, which delays, throttles or rejects requests."""

import os
import re
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from fcntl import F_SETPIPE_SZ, fcntl

from .s3_server import HOST

HEAD_SIZE_MAX = 16 << 10
PIPE_SIZE = 256 << 10
SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Reduce your request rate.</Message></Error>"


@contextmanager
def serving(server: socketserver.TCPServer) -> Iterator[str]:
    """Runs a server on a thread, and returns its URL."""
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{HOST}:{server.server_address[1]}"
        finally:
            server.shutdown()


def relay(source: socket.socket, target: socket.socket, size: int, rate: float = 0) -> None:
    """Moves up to `size` bytes without copying them, at `rate` bytes per second unless it is 0."""
    output, entry = os.pipe()
    with open(output, "rb"), open(entry, "wb"), suppress(OSError):
        fcntl(entry, F_SETPIPE_SZ, PIPE_SIZE)
        while size and (count := os.splice(source.fileno(), entry, min(size, PIPE_SIZE))):
            size -= count
            if rate:
                time.sleep(count / rate)
            while count:
                count -= os.splice(output, target.fileno(), count)


def read_head(client: socket.socket) -> bytes:
    """Reads a request up to its body. Returns nothing at the end of the connection."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (peeked := client.recv(HEAD_SIZE_MAX - len(head), socket.MSG_PEEK)):
            return b""
        before, end, _ = (head + peeked).partition(b"\r\n\r\n")
        head += client.recv(len(before + end) - len(head))
    return head


class Gateway(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, address: str) -> None:
        super().__init__((HOST, 0), Connection)
        self.upstream = (HOST, int(address.rpartition(":")[2]))
        self.delay_s = 0.0
        # Bytes per second of each upload; 0 is unlimited.
        self.rate = 0.0
        # Called with the method and the path. A request that it denies gets 503 SlowDown.
        self.admits: Callable[[str, str], bool] = lambda *_: True


class Connection(socketserver.BaseRequestHandler):
    server: Gateway

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(self.server.upstream) as upstream:
            for each in (self.request, upstream):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.server.rate:
                self.request.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
            responses = threading.Thread(target=self.relay_responses, args=[upstream], daemon=True)
            responses.start()
            try:
                self.relay_requests(upstream)
            finally:
                upstream.shutdown(socket.SHUT_RDWR)
                responses.join()

    def relay_responses(self, upstream: socket.socket) -> None:
        relay(upstream, self.request, 1 << 62)
        with suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)

    def relay_requests(self, upstream: socket.socket) -> None:
        while head := read_head(self.request):
            method, target = head.decode().split()[:2]
            if not self.server.admits(method, target.partition("?")[0]):
                status = b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\n\r\n"
                self.request.sendall(status + SLOW_DOWN)
                return
            time.sleep(self.server.delay_s)
            upstream.sendall(head)
            if length := re.search(rb"(?i)\ncontent-length: (\d+)", head):
                relay(self.request, upstream, int(length[1]), self.server.rate)
