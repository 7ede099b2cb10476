"""The emulated guest: a NUMA node for each CPU, an NVMe disk, and no network device."""

import contextlib
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from volatile_disk import VolatileDisk

CHECK_TIMEOUT_SECONDS = 1800
STATUS_PREFIX = "agent-status "
# Most of these save emulation time.
KERNEL_OPTIONS = (
    "rw console=ttyS0 quiet panic=-1 mitigations=off norandmaps tsc=reliable no_timer_check "
    "nowatchdog cryptomgr.notests init_on_alloc=0 audit=0 apparmor=0 numa_balancing=disable "
    "selinux=0 rodata=off SYSTEMD_GENERATOR_PATH=/none systemd.default_timeout_start_sec=900"
)


def new_disk(image: Path, file_system: str) -> None:
    with image.open("wb") as file:
        file.truncate(2 << 30)
    options = ["-E", "lazy_itable_init=0"] if file_system == "ext4" else []
    subprocess.run([f"mkfs.{file_system}", "-q", *options, image], check=True)


class Machine:
    """A fresh copy of the image, whose disks persist across its boots."""

    def __init__(self, work: Path, kernel: str, stage: str) -> None:
        self.kernel = kernel
        self.name = f"{stage}-{kernel}"
        self.directory = work / self.name
        self.failures: list[str] = []
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        overlay = "qemu-img create -q -f qcow2 -F raw -b ../image/root.img root.img"
        subprocess.run(overlay.split(), cwd=self.directory, check=True)
        new_disk(self.directory / "nvme.img", "xfs")

    def command(self, agent: int, disks: list[VolatileDisk], cpu_count: int) -> list[str]:
        options = f"""
            -nodefaults -nic none -display none -no-reboot -machine q35,sata=off,smbus=off
            -accel tcg,thread=single -cpu Westmere -smp {cpu_count},sockets={cpu_count} -m 2G
            -kernel ../image/{self.kernel}/vmlinux -initrd ../image/{self.kernel}/initrd
            -chardev file,id=console,path=console.log,append=on -serial chardev:console
            -chardev socket,id=agent,fd={agent} -device virtio-serial-pci,max_ports=2
            -device virtserialport,chardev=agent -device virtio-rng-pci
            -virtfs local,path=../share,mount_tag=share,security_model=none
            -drive file=root.img,format=qcow2,if=none,id=root,cache=unsafe
            -device virtio-blk-pci,drive=root
            -drive file=../opt.img,format=raw,if=none,id=opt,readonly=on
            -device virtio-blk-pci,drive=opt
            -drive file=nvme.img,format=raw,if=none,id=nvme,cache=unsafe
            -device nvme,drive=nvme,serial=nvme"""
        for node in range(cpu_count):
            options += f" -object memory-backend-ram,id=ram{node},size={2048 // cpu_count}M"
            options += f" -numa node,cpus={node},memdev=ram{node}"
        for disk in disks:
            options += f" -blockdev nbd,node-name={disk.name}"
            options += f",server.type=fd,server.str={disk.client.fileno()}"
            options += f" -device virtio-blk-pci,drive={disk.name},werror=report,write-cache=on"
            options += ",discard=off,write-zeroes=off"
        return ["qemu-system-x86_64", *options.split(), "-append", KERNEL_OPTIONS]

    @contextlib.contextmanager
    def boot(self, *volatile: str, cpu_count: int = 1) -> Iterator[list[VolatileDisk]]:
        """Boots with the named volatile disks, and cuts the power at the end of the block."""
        disks = [VolatileDisk(self.directory / f"{name}.img") for name in volatile]
        self.agent, peer = socket.socketpair()
        self.agent.settimeout(CHECK_TIMEOUT_SECONDS)
        self.output = self.agent.makefile(errors="replace")
        with peer:
            self.qemu = subprocess.Popen(
                self.command(peer.fileno(), disks, cpu_count),
                cwd=self.directory,
                pass_fds=[peer.fileno(), *(disk.client.fileno() for disk in disks)],
            )
        try:
            self.await_result("boot")
            yield disks
        finally:
            self.qemu.kill()
            self.qemu.wait()
            self.output.close()
            self.agent.close()
            for disk in disks:
                disk.close()

    def shut_down(self) -> None:
        self.agent.sendall(b"systemctl poweroff\n")
        self.qemu.wait(CHECK_TIMEOUT_SECONDS)

    def check(self, *checks: str) -> bool:
        """Runs functions of share/*.sh, also after a failure, and returns whether all passed."""
        before = len(self.failures)
        for check in checks:
            self.agent.sendall(f"{check}\n".encode())
            if not self.await_result(check):
                self.failures.append(check)
        return len(self.failures) == before

    def require(self, *checks: str) -> None:
        if not self.check(*checks):
            raise RuntimeError("the remaining checks cannot run")

    def await_result(self, check: str) -> bool:
        began = time.monotonic()
        lines: list[str] = []
        with (self.directory / "checks.log").open("a", buffering=1) as log:
            log.write(f"== {check}\n")
            while not (line := self.output.readline()).startswith(STATUS_PREFIX):
                if not line:
                    raise RuntimeError(f"the guest stopped during {check}")
                log.write(line)
                lines.append(line)
        passed = int(line.removeprefix(STATUS_PREFIX)) == 0
        result = "ok" if passed else "FAILED"
        print(f"{self.name}: {check}: {result} ({time.monotonic() - began:.0f} s)")
        shown = [line for line in lines if line.startswith("result: ")] if passed else lines[-30:]
        print("".join(f"    {line}" for line in shown), end="", flush=True)
        return passed
