"""Emulates a radio link between two TUN devices, because not every kernel has netem.

The arguments are the names of both devices, the bits per second, the delay of one direction in seconds, and the part of the
packets that are lost. The kernel splits bursts before a TUN device, so each packet is lost independently.
"""

import collections
import contextlib
import fcntl
import os
import random
import select
import struct
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
# A packet that would wait longer for its turn is dropped.
BUFFER_SECS = 0.1


class Direction:
    def __init__(self, source: int, target: int, rate: float, delay: float, loss: float) -> None:
        self.source = source
        self.target = target
        self.rate = rate
        self.delay = delay
        self.loss = loss
        self.busy_until = 0.0
        self.flying: collections.deque[tuple[float, bytes]] = collections.deque()

    def fileno(self) -> int:
        return self.source

    def accept(self, now: float) -> None:
        packet = os.read(self.source, 65536)
        if self.busy_until - now > BUFFER_SECS:
            return

        self.busy_until = max(self.busy_until, now) + len(packet) * 8 / self.rate
        if random.random() >= self.loss:
            self.flying.append((self.busy_until + self.delay, packet))

    def deliver(self, now: float) -> None:
        while self.flying and self.flying[0][0] <= now:
            # The other device may not be up yet.
            with contextlib.suppress(OSError):
                os.write(self.target, self.flying.popleft()[1])


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


def main() -> None:
    one, other = map(open_device, sys.argv[1:3])
    rate, delay, loss = map(float, sys.argv[3:])
    directions = [Direction(one, other, rate, delay, loss), Direction(other, one, rate, delay, loss)]
    print("ready", flush=True)

    while True:
        arrivals = [direction.flying[0][0] for direction in directions if direction.flying]
        wait = max(0, min(arrivals) - time.monotonic()) if arrivals else None
        for direction in select.select(directions, [], [], wait)[0]:
            direction.accept(time.monotonic())

        for direction in directions:
            direction.deliver(time.monotonic())


if __name__ == "__main__":
    main()
