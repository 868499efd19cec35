"""Three machines with a wire between any two: network namespaces that reach nothing else."""

import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness.servers import BenchError, tool

HOSTS = ("10.77.0.1", "10.77.0.2", "10.77.0.3")
NOBODY = "02:00:00:00:00:01"  # Frames to this address are lost.
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)  # `os` has these calls only from Python 3.12 on.
OWN = Path("/proc/thread-self/ns/net")


def check(result: int) -> None:
    """Fails if a call about namespaces has."""
    if result:
        raise BenchError(f"cannot use network namespaces ({os.strerror(ctypes.get_errno())}): run this as root")


@contextlib.contextmanager
def visit(namespace: int | None) -> Iterator[None]:
    """Moves this thread into a namespace, or a new one. Sockets and processes stay where they were made."""
    with OWN.open() as home:
        check(LIBC.unshare(CLONE_NEWNET) if namespace is None else LIBC.setns(namespace, CLONE_NEWNET))
        try:
            yield
        finally:
            check(LIBC.setns(home.fileno(), CLONE_NEWNET))


class Machines:
    """The machines and their processes, which end with `stack`."""

    hosts: tuple[str, ...] = HOSTS

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        self.stack, self.folder = stack, folder
        self.namespaces: list[int] = []
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.commands: dict[str, tuple[int, list[str]]] = {}
        for _ in self.hosts:
            with visit(None):
                self.namespaces.append(stack.enter_context(OWN.open()).fileno())
        self.wire()

    def wire(self) -> None:
        """Connects the machines."""
        for one, other in ((0, 1), (1, 2), (2, 0)):
            there = f"/proc/{os.getpid()}/fd/{self.namespaces[other]}"
            self.ip(one, "link set lo up", f"link add to{other} type veth peer name to{one} netns {there}")
            for near, far in ((one, other), (other, one)):
                self.ip(near, f"addr add {HOSTS[near]} peer {HOSTS[far]} dev to{far}", f"link set to{far} up")

    def on(self, machine: int) -> contextlib.AbstractContextManager[None]:
        """Moves this thread to a machine."""
        return visit(self.namespaces[machine])

    def ip(self, machine: int, *lines: str) -> None:
        """Configures the network of a machine."""
        with self.on(machine):
            subprocess.run([tool("ip"), "-batch", "-"], input="\n".join(lines), text=True, check=True)

    def start(self, machine: int, port: int, *argv: object) -> None:
        """Starts the server for a port, in a folder of its own."""
        address = f"{HOSTS[machine]}:{port}"
        (self.folder / address).mkdir()
        self.commands[address] = machine, [str(word) for word in argv]
        self.restart(address)

    def restart(self, address: str) -> None:
        """Starts a server with its old command line and folder."""
        folder, (machine, argv) = self.folder / address, self.commands[address]
        with self.on(machine), (folder / "log").open("ab") as log:
            process = subprocess.Popen(argv, cwd=folder, stdout=log, stderr=log)
        self.processes[address] = self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def set_cut(self, machine: int, is_cut: bool) -> None:
        """Begins or ends to drop all packets from and to a machine."""

        def line(to: int) -> str:
            entry = f"{HOSTS[to]} dev to{to}"
            return f"neigh replace {entry} lladdr {NOBODY} nud permanent" if is_cut else f"neigh del {entry}"

        others = [other for other in range(len(HOSTS)) if other != machine]
        self.ip(machine, *map(line, others))
        for other in others:
            self.ip(other, line(machine))

    def tails(self) -> str:
        """Returns the end of each log."""
        return "".join(f"\n{name}: {(self.folder / name / 'log').read_text()[-600:]}" for name in self.processes)
