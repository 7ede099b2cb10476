"""A file system in memory, on a device with a latency and limits. Needs root and a C compiler.

disk.c serves one file through FUSE, and a loop device turns that file into a disk. Reads
and writes share one FIFO queue, so a large transfer delays those after it. The loop device submits
nothing while it flushes.
"""

import errno
import fcntl
import mmap
import os
import struct
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

SOURCE = Path(__file__).resolve().with_suffix(".c")
TARGET = SOURCE.parents[3] / "target"
RELEASE_TIMEOUT_S = 60
MKFS = {
    "xfs": ["mkfs.xfs", "-qK"],
    # Lazy initialization would write during a measurement.
    "ext4": [
        "mkfs.ext4", "-q", "-b4096", "-Ohas_journal",
        "-Enodiscard,lazy_itable_init=0,lazy_journal_init=0",
    ],
}
# A large ext4 would take minutes to initialize, so it stays uninitialized instead.
LARGE_SIZE_MIN = 128 << 30
LARGE_EXT4_MKFS = ["-Enodiscard,lazy_itable_init=1,lazy_journal_init=1"]
LARGE_EXT4_MOUNT = ["-o", "noinit_itable,no_prefetch_block_bitmaps"]
# The two halves of `struct shared`.
LIMITS, COUNTS = struct.Struct("7q"), struct.Struct("5q")
# From linux/loop.h.
LOOP_CTL_ADD, LOOP_CTL_REMOVE = 0x4C80, 0x4C81
LOOP_NUMBERS = range(1000, 2000)


@dataclass(frozen=True)
class Limits:
    """A rate of 0 is unlimited. An operation transfers at most 256 KiB."""

    bytes_per_second: float = 0
    operations_per_second: float = 0
    latency_s: float = 0
    # The credit that an idle disk saves up, as time at its full rates.
    burst_s: float = 0
    # None for a disk without a write cache, to which the kernel sends no flushes.
    flush_s: float | None = 0
    # Added to each transfer that does not continue the previous one. Needs a limit on bytes.
    seek_s: float = 0
    # A flush starts after the queued transfers, and the bandwidth is unused until it ends.
    flush_stalls: bool = False


GP3 = Limits(125e6, 3000, latency_s=0.001, burst_s=0.01, flush_s=None)


@dataclass(frozen=True)
class Counts:
    """Totals of completed requests. Operations include reads."""

    write_count: int
    written_size: int
    operation_count: int
    flush_count: int
    # Reads of blocks whose record values the disk did not keep.
    discarded_read_count: int


def build(source: Path = SOURCE, *options: str) -> Path:
    """Compiles a C file into target/ if it has changed, and returns the output."""
    output = TARGET / f"{source.parent.name}_{source.stem}"
    if not output.exists() or output.stat().st_mtime < source.stat().st_mtime:
        TARGET.mkdir(exist_ok=True)
        unfinished = output.with_suffix(f".{os.getpid()}")
        compiler = ["cc", "-std=gnu23", "-O2", "-Wall", "-Wextra"]
        subprocess.check_call([*compiler, "-o", unfinished, source, *options])
        unfinished.replace(output)
    return output


def add_loop_device(stack: ExitStack) -> Path:
    """Creates a device until `stack` closes. An existing one would keep its changed settings."""
    control = stack.enter_context(Path("/dev/loop-control").open("rb"))

    def remove(number: int) -> None:
        deadline = time.monotonic() + RELEASE_TIMEOUT_S
        while True:
            try:
                fcntl.ioctl(control, LOOP_CTL_REMOVE, number)
                return
            except OSError as error:
                if error.errno != errno.EBUSY or time.monotonic() > deadline:
                    raise OSError(f"cannot remove /dev/loop{number}: {error}") from error
            time.sleep(0.02)

    for number in LOOP_NUMBERS:
        try:
            fcntl.ioctl(control, LOOP_CTL_ADD, number)
        except FileExistsError:
            continue
        stack.callback(remove, number)
        return Path(f"/dev/loop{number}")
    raise OSError(f"all loop devices in {LOOP_NUMBERS} exist")


class Disk:
    """A disk that is mounted at `directory`, which must not exist, until `stack` closes.

    It starts without limits. Only written blocks need memory, of which `resident_size` bytes are
    allocated in advance. Without `keeps_values`, blocks that hold values of `bench produce` need
    none, and read as zeros.
    """

    def __init__(
        self, directory: Path, file_system: str, size: int, resident_size: int, stack: ExitStack,
        keeps_values: bool = True,
    ) -> None:
        self.directory = directory
        directory.mkdir()
        image = directory.with_suffix(".image").resolve()
        self.shared = self.serve(image, size, resident_size, stack, keeps_values)
        device = add_loop_device(stack)
        self.sysfs = Path("/sys/block", device.name)
        subprocess.check_call(["losetup", "--direct-io=on", device, image])
        # Detaching an open device takes effect with its last use, even if this process is killed.
        stack.enter_context(device.open("rb"))
        subprocess.check_call(["losetup", "--detach", device])
        (self.sysfs / "queue/scheduler").write_text("none")
        is_lazy = file_system == "ext4" and size >= LARGE_SIZE_MIN
        subprocess.check_call([*MKFS[file_system], *(LARGE_EXT4_MKFS if is_lazy else []), device])
        subprocess.check_call(["mount", *(LARGE_EXT4_MOUNT if is_lazy else []), device, directory])
        # The kernel closes the files of a killed broker's io_uring after the process has ended.
        stack.callback(subprocess.check_call, ["umount", "--lazy", directory])
        stack.callback(self.limit, Limits())

    @staticmethod
    def serve(
        image: Path, size: int, resident_size: int, stack: ExitStack, keeps_values: bool = True
    ) -> mmap.mmap:
        """Mounts the emulator's file at `image`, and returns the memory that it shares."""
        program = build()
        image.touch()
        memory = stack.enter_context(tempfile.TemporaryFile(dir="/dev/shm"))
        memory.truncate(LIMITS.size + COUNTS.size)
        with Path("/dev/fuse").open("r+b", buffering=0) as connection:
            files = [connection.fileno(), memory.fileno()]
            options = f"fd={files[0]},rootmode=100000,user_id=0,group_id=0,allow_other"
            command = ["mount", "-cin", "-t", "fuse", "-o", options, "emulated", str(image)]
            subprocess.check_call(command, pass_fds=files)
            stack.callback(subprocess.check_call, ["umount", "-c", "--lazy", image])
            server = subprocess.Popen(
                [str(it) for it in (program, *files, size, resident_size, int(keeps_values))],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=files,
                start_new_session=True,  # Unmounting after Ctrl-C needs the disk.
            )
            stack.enter_context(server)
        if not server.stdout or not server.stdout.readline():
            raise OSError(f"the disk emulator ended with status {server.wait()}")
        return stack.enter_context(mmap.mmap(memory.fileno(), 0))

    def limit(self, limits: Limits) -> None:
        """Applies to the requests that arrive from now on."""
        rates = (limits.bytes_per_second, limits.operations_per_second)
        times_s = (limits.latency_s, limits.burst_s, limits.flush_s or 0, limits.seek_s)
        values = (*rates, *(it * 1e9 for it in times_s), limits.flush_stalls)
        self.shared[: LIMITS.size] = LIMITS.pack(*map(round, values))
        cache = self.sysfs / "queue/write_cache"
        mode = "write through" if limits.flush_s is None else "write back"
        # Writing the setting drains the device's queue.
        if cache.read_text().strip() != mode:
            cache.write_text(mode)

    def limit_dirty_pages(self, size: int | None) -> None:
        """Needs Linux 6.2. With None, only the host's own limit applies."""
        (self.sysfs / "bdi/strict_limit").write_text("1" if size else "0")
        if size:
            (self.sysfs / "bdi/max_bytes").write_text(str(size))
        else:
            (self.sysfs / "bdi/max_ratio").write_text("100")

    def counts(self) -> Counts:
        return Counts(*COUNTS.unpack_from(self.shared, LIMITS.size))

    def read_size(self) -> int:
        return int((self.sysfs / "stat").read_text().split()[2]) * 512


@dataclass(frozen=True)
class Model:
    size: int
    bytes_per_second: float
    latency_s: float


def mount(directory: Path, model: Model, stack: ExitStack) -> Path:
    """Mounts XFS on a new disk with a fixed bandwidth and latency, and free flushes."""
    disk = Disk(directory, "xfs", model.size, model.size, stack)
    disk.limit(Limits(model.bytes_per_second, latency_s=model.latency_s))
    return directory
