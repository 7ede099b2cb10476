"""An NBD disk whose write cache is lost at a power cut or a failed flush.

Killing QEMU alone would keep every write in the host's page cache, so a missing flush would pass.
The disk has no FUA, so attach it as virtio-blk, for which Linux sends flushes instead.
"""

import contextlib
import errno
import os
import random
import socket
import struct
import threading
from pathlib import Path
from typing import BinaryIO, Literal

UNIT_SIZE = 4096
REQUEST = struct.Struct(">6xHQQI")
REPLY_MAGIC = 0x67446698
READ, WRITE, FLUSH = 0, 1, 3
HAS_FLAGS, SEND_FLUSH = 1, 4
TIMEOUT_SECONDS = 300

Fault = Literal["power", "flush"]


class VolatileDisk:
    """Serves one boot. The image has every write; `durable` has what unflushed ones replaced."""

    def __init__(self, image: Path) -> None:
        self.name = image.stem
        self.file = os.open(image, os.O_RDWR)
        self.server, self.client = socket.socketpair()
        self.durable: dict[int, bytes] = {}
        self.fault: Fault | None = None
        self.faulted = threading.Event()
        self.lost_count = 0
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()

    def inject(self, fault: Fault) -> None:
        """Waits until the fault has hit a flush. At other times the cache is mostly empty."""
        self.faulted.clear()
        self.fault = fault
        if not self.faulted.wait(TIMEOUT_SECONDS):
            raise TimeoutError(f"the {self.name} disk received no flush")

    def close(self) -> None:
        """Loses a random half of the cache. QEMU must have exited."""
        self.client.close()
        self.thread.join()
        self.lose((len(self.durable) + 1) // 2)
        self.server.close()
        os.close(self.file)

    def lose(self, count: int) -> None:
        for position in random.sample(list(self.durable), count):
            os.pwrite(self.file, self.durable[position], position)
        self.lost_count += count
        self.durable.clear()

    def serve(self) -> None:
        with contextlib.suppress(ConnectionError), self.server.makefile("rb") as stream:
            # Without handshake flags, the client's only option is the export's name, here empty.
            self.server.sendall(b"NBDMAGICIHAVEOPT\0\0")
            stream.read(20)
            size = os.fstat(self.file).st_size
            self.server.sendall(struct.pack(">QH124x", size, HAS_FLAGS | SEND_FLUSH))
            while self.serve_request(stream):
                pass

    def serve_request(self, stream: BinaryIO) -> bool:
        header = stream.read(REQUEST.size)
        if len(header) < REQUEST.size:
            return False
        command, cookie, position, size = REQUEST.unpack(header)
        data, error = b"", 0
        if command == READ:
            data = os.pread(self.file, size, position)
        elif command == WRITE:
            self.write(position, stream.read(size))
        elif command != FLUSH:
            return False
        elif self.fault is None or len(self.durable) < 2:
            self.durable.clear()
        else:
            fault, self.fault = self.fault, None
            self.faulted.set()
            if fault == "power":
                return False
            self.lose(len(self.durable))
            error = errno.EIO
        self.server.sendall(struct.pack(">IIQ", REPLY_MAGIC, error, cookie) + data)
        return True

    def write(self, position: int, data: bytes) -> None:
        for unit in range(position - position % UNIT_SIZE, position + len(data), UNIT_SIZE):
            if unit not in self.durable:
                self.durable[unit] = os.pread(self.file, UNIT_SIZE, unit)
        os.pwrite(self.file, data, position)
