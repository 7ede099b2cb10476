"""Where the broker of a run keeps its files: the disk of the temporary directory, or a file system
of its own, mounted from an image, which can be filled to the last block and lose its power."""

import errno
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

# The image is sparse, and what fills it is allocated and not written: it costs what the broker
# writes.
IMAGE_SIZE = 4 << 30
UNMOUNT_TIMEOUT_S = 30
# Larger than anything that a file system counts as free and does not give.
MOUNT_SLACK_SIZE = 1 << 20
VOLATILE_DISK = Path(__file__).with_name("volatile_disk.py")
SERVED_TIMEOUT_S = 10


class Unavailable(Exception):
    """Nothing can be mounted here."""


def look_for(names):
    """Ends the program where a place that somebody has named is not to be had: other rounds than
    those that were asked for would pass."""
    for name in names:
        if name not in PLACES:
            sys.exit(f"there is no place {name!r}; there are {', '.join(PLACES)}")
        try:
            PLACES[name]().close()
        except Unavailable as reason:
            needs = ", ".join(("root", *NEEDS[name]))
            sys.exit(f"{name} is not to be had here: {reason}; it needs {needs}")


def run_as_root(*command):
    prefix = [] if os.geteuid() == 0 else ["sudo", "-n"]
    done = subprocess.run([*prefix, *command], capture_output=True, text=True)
    if done.returncode != 0:
        raise Unavailable(f"{command[0]}: {done.stderr.strip()}")


def unmount(directory):
    deadline = time.monotonic() + UNMOUNT_TIMEOUT_S
    while True:
        try:
            # The last writes of a killed process hold it for a moment.
            return run_as_root("umount", str(directory))
        except Unavailable:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Own:
    """A directory of the temporary directory's file system."""

    def __init__(self):
        self.directory = Path(tempfile.mkdtemp(prefix="ringlog-kills-own-"))

    def close(self):
        shutil.rmtree(self.directory, ignore_errors=True)


class Image:
    """An ext4 with a journal, loop-mounted."""

    # Nothing is reserved for root: full is full.
    FORMAT = ("mkfs.ext4", "-q", "-m", "0")

    def __init__(self):
        self.above = Path(tempfile.mkdtemp(prefix="ringlog-kills-image-"))
        self.image = self.above / "image"
        self.directory = self.above / "disk"
        self.directory.mkdir()
        self.ballast = self.directory / "ballast"
        with open(self.image, "wb") as file:
            file.truncate(IMAGE_SIZE)
        try:
            subprocess.run([*self.FORMAT, str(self.image)], check=True)
            self.mount()
        except (Unavailable, OSError, subprocess.CalledProcessError) as reason:
            shutil.rmtree(self.above)
            raise Unavailable(f"an image cannot be mounted: {reason}") from reason
        run_as_root("chown", str(os.geteuid()), str(self.directory))

    def mount(self):
        run_as_root("mount", "-o", "loop", str(self.image), str(self.directory))

    def fill(self, rest):
        """Takes all but `rest` bytes away."""
        facts = os.statvfs(self.directory)
        size = max(facts.f_bavail * facts.f_frsize - rest, MOUNT_SLACK_SIZE)
        with open(self.ballast, "wb") as file:
            try:
                os.posix_fallocate(file.fileno(), 0, size)
            except OSError as error:
                # What there was has been taken.
                if error.errno != errno.ENOSPC:
                    raise

    def free(self):
        self.ballast.unlink()

    def unmount(self):
        unmount(self.directory)

    def close(self):
        self.unmount()
        shutil.rmtree(self.above)


class Volatile(Image):
    """An ext4 on a disk that can lose its power, and then what it has not flushed."""

    # Not later, through the disk.
    FORMAT = (*Image.FORMAT, "-E", "lazy_itable_init=0,lazy_journal_init=0")

    def __init__(self, atomic_size: int = 4096, seed: int | None = None) -> None:
        self.atomic_size = atomic_size
        self.seeds = random.Random(seed)
        super().__init__()

    def mount(self):
        self.disk = self.above / "volatile"
        self.disk.mkdir(exist_ok=True)
        command = [sys.executable, str(VOLATILE_DISK), str(self.image), str(self.disk)]
        command += [str(self.atomic_size), str(self.seeds.getrandbits(32))]
        # Ctrl-C must not end the server before its file system is unmounted.
        self.server = subprocess.Popen(command, start_new_session=True)
        deadline = time.monotonic() + SERVED_TIMEOUT_S
        while not (self.disk / "image").exists():
            if self.server.poll() is not None or time.monotonic() > deadline:
                self.server.kill()
                raise Unavailable("FUSE does not work here")
            time.sleep(0.01)
        try:
            run_as_root("mount", "-o", "loop", str(self.disk / "image"), str(self.directory))
        except Unavailable:
            self.unserve()
            raise

    def unmount(self):
        super().unmount()
        self.unserve()

    def unserve(self):
        unmount(self.disk)
        self.server.wait()

    def schedule_power_cut(self, pid: int, flush_count: int, size_min: int) -> None:
        """Kills `pid` and cuts the power in the `flush_count`-th flush of at least that size."""
        os.setxattr(self.disk / "power", "user.cut", b"%d %d %d" % (pid, flush_count, size_min))

    def lose_power(self):
        (self.disk / "power").unlink()

    def restart(self):
        """The disk has power again; the file system's journal brings back what it has."""
        self.unmount()
        self.mount()


class VolatileXfs(Volatile):
    FORMAT = ("mkfs.xfs", "-q")


PLACES = {"own": Own, "journal": Image, "full": Image, "ext4": Volatile, "xfs": VolatileXfs}

# By the words of .ci/run: loop devices, FUSE, and mkfs.xfs.
NEEDS = {
    "own": (), "journal": ("loop",), "full": ("loop",), "ext4": ("loop", "fuse"),
    "xfs": ("loop", "fuse", "xfs"),
}


def must_be_there(name):
    """Whether .ci/run has found all that this place needs: then it is an error if it is not there."""
    found = os.environ.get("RINGLOG_MOUNTS", "").split()
    return all(each in found for each in NEEDS[name])
