"""An XFS file system in memory, on a device with a fixed bandwidth and latency. Needs root.

A process serves one file through FUSE, and a loop device turns that file into a disk. Reads and
writes share one FIFO queue, so a large transfer delays those after it. Flushes take no time.
"""

import errno
import mmap
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

TRANSFER_SIZE_MAX = 1 << 20

# From linux/fuse.h, protocol 7.31.
FORGET, GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, INIT = 2, 3, 14, 15, 16, 17, 18, 26
INTERRUPT, BATCH_FORGET = 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
# The opcode, the request's ID and, for a transfer, its position and size. A write's data follows.
REQUEST = struct.Struct("4xIQ32xQI20x")
RESPONSE = struct.Struct("IiQ")
# The seconds for which they are valid, the inode, its size, blocks, mode and links.
ATTRIBUTES = struct.Struct("Q8x3Q36x2I20x")
FLAGS = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES
FIXED_RESPONSES = {
    INIT: struct.pack("4I2H2IH34x", 7, 31, 0, FLAGS, 4096, 4096, TRANSFER_SIZE_MAX, 0, 256),
    OPEN: bytes(16),
    STATFS: bytes(80),
    RELEASE: b"",
}


@dataclass(frozen=True)
class Model:
    size: int
    bytes_per_second: float
    latency_s: float


def serve(fuse: int, model: Model) -> None:
    """Responds to the kernel's requests until the file is unmounted."""
    os.setsid()  # Unmounting after Ctrl-C needs the disk.
    # Page faults would take the CPU from the programs that are measured.
    image = memoryview(mmap.mmap(-1, model.size, mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))  # A device waits for no CPU.
    request = memoryview(bytearray(2 * TRANSFER_SIZE_MAX))
    pending: deque[tuple[float, int, bytes | memoryview]] = deque()
    idle_at = 0.0

    def respond(unique: int, body: bytes | memoryview, error: int = 0) -> None:
        os.writev(fuse, [RESPONSE.pack(RESPONSE.size + len(body), -error, unique), body])

    while True:
        while pending and pending[0][0] <= time.monotonic():
            respond(*pending.popleft()[1:])
        wait = max(pending[0][0] - time.monotonic(), 0) if pending else None
        if not select.select([fuse], [], [], wait)[0]:
            continue
        try:
            os.readv(fuse, [request])
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        opcode, unique, position, size = REQUEST.unpack_from(request)
        if opcode in (READ, WRITE):
            idle_at = max(idle_at, time.monotonic()) + size / model.bytes_per_second
            blocks = image[position : position + size]
            if opcode == WRITE:
                blocks[:] = request[REQUEST.size : REQUEST.size + size]
            body = blocks if opcode == READ else struct.pack("I4x", size)
            pending.append((idle_at + model.latency_s, unique, body))
        elif opcode == GETATTR:
            respond(unique, ATTRIBUTES.pack(86400, 1, model.size, model.size // 512, 0o100600, 1))
        elif opcode in FIXED_RESPONSES:
            respond(unique, FIXED_RESPONSES[opcode])
        elif opcode not in (FORGET, BATCH_FORGET, INTERRUPT):
            respond(unique, b"", errno.ENOSYS)


def mount(directory: Path, model: Model, stack: ExitStack) -> Path:
    """Mounts a new disk at `directory`, which must not exist, until `stack` closes."""
    image = directory.with_suffix(".image")
    directory.mkdir()
    image.touch()
    with Path("/dev/fuse").open("r+b", buffering=0) as device:
        fuse = device.fileno()
        options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0,allow_other"
        server = multiprocessing.get_context("fork").Process(target=serve, args=(fuse, model))
        command = ["mount", "-cin", "-t", "fuse", "-o", options, "emulated", str(image.resolve())]
        subprocess.check_call(command, pass_fds=[fuse])
        stack.callback(subprocess.check_call, ["umount", "--lazy", image])
        server.start()
    attach = ["losetup", "--direct-io=on", "--find", "--show", str(image)]
    loop = subprocess.check_output(attach, text=True).strip()
    stack.callback(subprocess.check_call, ["losetup", "--detach", loop])
    subprocess.check_call(["mkfs.xfs", "-qK", loop])
    subprocess.check_call(["mount", loop, directory])
    # The kernel closes the files of a killed broker's io_uring after the process has ended.
    stack.callback(subprocess.check_call, ["umount", "--lazy", directory])
    return directory
