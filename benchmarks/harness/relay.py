"""Machines whose packets are delayed and lost. A process relays them between TUN devices, as not every kernel has netem."""

import collections
import fcntl
import multiprocessing
import os
import random
import select
import socket
import struct
import time

from harness.machines import Machines

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
DESTINATION = slice(16, 20)  # In the header of IPv4.


class DistantMachines(Machines):
    """At first, packets are neither delayed nor lost."""

    def wire(self) -> None:
        """Connects each machine to the relay."""
        devices = {}
        for at, host in enumerate(self.hosts):
            with self.on(at):
                device = os.open("/dev/net/tun", os.O_RDWR)
                self.stack.callback(os.close, device)
                fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"relay", IFF_TUN | IFF_NO_PI))
            self.ip(at, "link set lo up", f"addr add {host}/24 dev relay", "link set relay txqueuelen 10000 up")
            devices[socket.inet_aton(host)] = device
        context = multiprocessing.get_context("fork")
        self.delay, self.loss = context.RawValue("d", 0), context.RawValue("d", 0)
        process = context.Process(target=self.relay, args=(devices,))
        process.start()
        self.stack.callback(process.join)
        self.stack.callback(process.kill)

    def set_network(self, seconds: float, loss: float) -> None:
        """Sets the delay and the share of lost packets, each way."""
        self.delay.value, self.loss.value = seconds, loss

    def relay(self, devices: dict[bytes, int]) -> None:
        """Passes packets on, in their order."""
        flying: collections.deque[tuple[float, bytes]] = collections.deque()
        while True:
            pause = max(0, flying[0][0] - time.monotonic()) if flying else None
            for device in select.select(devices.values(), [], [], pause)[0]:
                packet = os.read(device, 1 << 16)
                if packet[DESTINATION] in devices and random.random() >= self.loss.value:
                    flying.append((time.monotonic() + self.delay.value, packet))
            while flying and flying[0][0] <= time.monotonic():
                packet = flying.popleft()[1]
                os.write(devices[packet[DESTINATION]], packet)
