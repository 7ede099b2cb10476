#!/usr/bin/env python3
"""A link with a delay and a bandwidth, which TCP sees. Needs root and a private network namespace.

Packets to FAR_ADDRESS enter a tun device. They come back half a round trip later with their
addresses exchanged, so a server that listens on all addresses appears to be far away. Each
direction of each connection has the whole bandwidth, and a queue of one round trip.
"""

import fcntl
import heapq
import os
import select
import struct
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass

DEVICE, NEAR_ADDRESS, FAR_ADDRESS = "long-link", "127.2.0.1", "127.2.0.2"
# From linux/if_tun.h. With offloads, a packet has up to 64 KiB, which Python can keep up with.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR, TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x1000, 0x4000, 0x1, 0x2
PACKET_SIZE_MAX = 1 << 17
# Positions in a packet, after the header of virtio.
VERSION = 10
SOURCE, TARGET, PORTS = (slice(VERSION + it, VERSION + it + 4) for it in (12, 16, 20))


@dataclass(frozen=True)
class Link:
    round_trip_s: float
    bytes_per_second: float
    # The most that the kernel grows a socket's buffers to.
    buffer_size: int

    def connect(self, stack: ExitStack) -> None:
        """Carries packets until `stack` closes. The namespace must not have another link."""
        command = [sys.executable, __file__, str(self.round_trip_s), str(self.bytes_per_second)]
        process = stack.enter_context(
            subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], stdout=subprocess.PIPE)
        )
        stack.callback(process.kill)
        if not process.stdout or not process.stdout.readline():
            raise OSError(f"the link emulator ended with status {process.wait()}")
        for line in (
            "ip address flush dev lo",
            "ip address add 127.0.0.1/32 dev lo",
            f"sysctl -qw net.ipv4.conf.{DEVICE}.route_localnet=1",
            f"ip address add {NEAR_ADDRESS}/32 dev {DEVICE}",
            f"ip link set {DEVICE} txqueuelen 20000 up",
            f"ip route add {FAR_ADDRESS} dev {DEVICE} src {NEAR_ADDRESS} congctl cubic",
        ):
            subprocess.check_call(line.split())
        for name in ("tcp_wmem", "tcp_rmem"):
            setting = f"net.ipv4.{name}=4096 131072 {self.buffer_size}"
            subprocess.check_call(["sysctl", "-qw", setting])


def carry(round_trip_s: float, bytes_per_second: float) -> None:
    device = os.open("/dev/net/tun", os.O_RDWR)
    request = struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR)
    fcntl.ioctl(device, TUNSETIFF, request)
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    print("ready", flush=True)
    in_flight: list[tuple[float, bytearray]] = []
    idle_at: dict[bytes, float] = {}
    while True:
        while in_flight and in_flight[0][0] <= time.monotonic():
            os.write(device, heapq.heappop(in_flight)[1])
        timeout = max(in_flight[0][0] - time.monotonic(), 0) if in_flight else None
        if not select.select([device], [], [], timeout)[0]:
            continue
        packet, now = bytearray(os.read(device, PACKET_SIZE_MAX)), time.monotonic()
        flow = bytes(packet[PORTS])
        start = max(now, idle_at.get(flow, now))
        if packet[VERSION] >> 4 != 4 or start - now > round_trip_s:
            continue
        idle_at[flow] = start + len(packet) / bytes_per_second
        packet[SOURCE], packet[TARGET] = packet[TARGET], packet[SOURCE]
        heapq.heappush(in_flight, (idle_at[flow] + round_trip_s / 2, packet))


if __name__ == "__main__":
    carry(float(sys.argv[1]), float(sys.argv[2]))
