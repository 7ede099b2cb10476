"""A FUSE file system with one disk image, which serves one operation at a time like a cheap disk.

    disk.py IMAGE MOUNT_POINT

While the file IMAGE.slow exists, each flush is slow.
"""

import os
import stat
import sys
import time

import mfusepy

SLOW_FLUSH_S = 0.3
READ_BYTES_PER_S = 10e6


class Disk(mfusepy.Operations):
    use_ns = True

    def __init__(self, image):
        self.image = image
        self.file = os.open(image, os.O_RDWR)

    def getattr(self, path, fh=None):
        kind = stat.S_IFDIR if path == "/" else stat.S_IFREG
        return {"st_mode": kind | 0o700, "st_nlink": 1, "st_size": os.fstat(self.file).st_size}

    def read(self, path, size, offset, fh):
        time.sleep(size / READ_BYTES_PER_S)
        return os.pread(self.file, size, offset)

    def write(self, path, data, offset, fh):
        return os.pwrite(self.file, data, offset)

    def fsync(self, path, datasync, fh):
        if os.path.exists(f"{self.image}.slow"):
            time.sleep(SLOW_FLUSH_S)
        return 0

    def init_with_config(self, conn_info, config_3):
        config_3.direct_io = 1


if __name__ == "__main__":
    mfusepy.FUSE(Disk(sys.argv[1]), sys.argv[2], foreground=True, nothreads=True)
