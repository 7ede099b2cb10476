"""A disk with a volatile write cache: a file for a loop device, served by FUSE.

    python volatile_disk.py DATA MOUNT_POINT ATOMIC_SIZE SEED

MOUNT_POINT/image has the size and the contents of DATA. Writes stay in memory until the device is
flushed, which is a sync of that file. A power cut leaves each ATOMIC_SIZE bytes of DATA in one of
their states since the last flush, and all later I/O fails.

Removing MOUNT_POINT/power cuts the power at once. Setting an extended attribute on it to
"PID COUNT SIZE" schedules a cut during the COUNT-th flush of at least SIZE bytes. The disk then
kills PID first, because a machine without power sees no I/O errors.
"""

import ctypes
import errno
import os
import random
import signal
import stat
import sys
from dataclasses import dataclass

from mfusepy import FUSE, FuseOSError, Operations

UNIT = 4096
# Some builds of Python lack the calls for process descriptors.
LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass
class ScheduledCut:
    pidfd: int
    flush_count: int
    size_min: int


class VolatileDisk(Operations):
    use_ns = True

    def __init__(self, path: str, atomic_size: int, seed: int) -> None:
        self.atomic_size = atomic_size
        self.random = random.Random(seed)
        self.scheduled: ScheduledCut | None = None
        self.data = os.open(path, os.O_RDWR)
        self.size = os.fstat(self.data).st_size
        # By number of the unit: what it has held since the last flush, oldest first.
        self.cached = {}
        self.has_power = True

    def getattr(self, path, fh=None):
        if path == "/":
            return {"st_mode": stat.S_IFDIR | 0o700, "st_nlink": 2}
        if path == "/image":
            return {"st_mode": stat.S_IFREG | 0o600, "st_nlink": 1, "st_size": self.size}
        if path == "/power":
            return {"st_mode": stat.S_IFREG | 0o600, "st_nlink": 1}
        raise FuseOSError(errno.ENOENT)

    def readdir(self, path, fh):
        return [".", "..", "image", "power"]

    def read(self, path, size, offset, fh):
        self.check_power()
        first, end = offset // UNIT, -(-(offset + size) // UNIT)
        units = b"".join(self.unit(number) for number in range(first, end))
        return units[offset - first * UNIT :][:size]

    def write(self, path, data, offset, fh):
        self.check_power()
        number, inside = divmod(offset, UNIT)
        written = 0
        while written < len(data):
            piece = data[written : written + UNIT - inside]
            if len(piece) < UNIT:
                before = self.unit(number)
                piece = before[:inside] + piece + before[inside + len(piece) :]
            self.cached.setdefault(number, []).append(piece)
            written += UNIT - inside
            number, inside = number + 1, 0
        return len(data)

    def fsync(self, path, datasync, fh):
        if self.scheduled and len(self.cached) * UNIT >= self.scheduled.size_min:
            self.scheduled.flush_count -= 1
            if self.scheduled.flush_count == 0:
                if LIBC.pidfd_send_signal(self.scheduled.pidfd, signal.SIGKILL, None, 0) < 0:
                    assert ctypes.get_errno() == errno.ESRCH
                self.cut_power()
        self.check_power()
        for number, states in self.cached.items():
            os.pwrite(self.data, states[-1], number * UNIT)
        self.cached.clear()

    def setxattr(self, path: str, name: str, value: bytes, *options: int) -> None:
        pid, flush_count, size_min = map(int, value.split())
        if (pidfd := LIBC.pidfd_open(pid, 0)) < 0:
            raise FuseOSError(ctypes.get_errno())
        self.scheduled = ScheduledCut(pidfd, flush_count, size_min)

    def unlink(self, path):
        self.cut_power()

    def cut_power(self) -> None:
        """Stores all, none or a random part of the cache."""
        self.has_power = False
        share = self.random.choice((0, 1, self.random.random(), self.random.random()))
        # Independent choices would almost never keep a write's start and lose all of its rest.
        run_length = self.random.choice((1, 8, 64))
        is_kept = self.random.random() < share
        for number, states in sorted(self.cached.items()):
            # ext4 cannot be mounted with a torn superblock.
            size = self.atomic_size if number > 0 else UNIT
            for start in range(0, UNIT, size):
                if self.random.randrange(run_length) == 0:
                    is_kept = self.random.random() < share
                if is_kept:
                    content = self.random.choice(states)[start : start + size]
                    os.pwrite(self.data, content, number * UNIT + start)
        self.cached.clear()

    def unit(self, number):
        states = self.cached.get(number)
        return states[-1] if states else os.pread(self.data, UNIT, number * UNIT)

    def check_power(self):
        if not self.has_power:
            raise FuseOSError(errno.EIO)


if __name__ == "__main__":
    disk = VolatileDisk(sys.argv[1], int(sys.argv[3]), int(sys.argv[4]))
    FUSE(disk, sys.argv[2], foreground=True, nothreads=True)
