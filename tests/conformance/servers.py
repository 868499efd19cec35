"""The servers that are compared here: Larder in each of its forms, and redis-server."""

import os
import random
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

HOST = "127.0.0.1"
ROOT = Path(__file__).resolve().parent.parent.parent
BINARY = ROOT / "target/debug/larder"
READY_SECONDS, STOP_SECONDS = 60, 10
# The distances of all ports of a `larder server` from its port for clients.
PORT_OFFSETS = (0, 10000, 11000, 12000, 13000, 14000)
# With these flags, each value goes to disk at once.
AT_ONCE = ["--maxdisk", "1gb", "--disk-at-once", "yes"]


class ServerError(Exception):
    """A server is missing or does not start."""


def program(name):
    """Returns the path of a program from a Debian package."""
    path = shutil.which(name)
    if path is None:
        raise ServerError(f"{name} is missing: apt-get install tcl redis-server redis-tools")
    return path


def free_ports(count):
    """Returns the first of `count` consecutive free ports. A `larder server` on one of them finds its other ports free
    too, and all are below the range for outgoing connections."""
    for _ in range(200):
        base = random.SystemRandom().randrange(12000, 32000 - PORT_OFFSETS[-1] - count)
        try:
            for port in (base + at + offset for at in range(count) for offset in PORT_OFFSETS):
                with socket.socket() as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind((HOST, port))
        except OSError:
            continue
        return base
    raise ServerError(f"there are no {count} free ports in a row")


def redis_command(port):
    """Returns the command for a redis-server without persistence."""
    options = {"port": port, "bind": HOST, "save": "", "enable-debug-command": "yes"}
    return [program("redis-server"), *(word for name, value in options.items() for word in (f"--{name}", str(value)))]


def default_command(binary, target, port):
    """Returns the command that starts a target with Larder's default settings. The targets are a lone "server", a
    "cluster" of three servers with standbys, a lone "node", and the "coordinator" of a cluster or that of a "fixed"
    list. The last two have three nodes, on the next ports."""
    server = [binary, "server", "--port", port]
    commands = {
        "server": server,
        "cluster": [sys.executable, "-B", ROOT / "tests/conformance/three_servers.py", *server],
        "node": [binary, "node", f"{HOST}:{port}"],
        "coordinator": [binary, "up", "--port", port],
        "fixed": [binary, "up", "--fixed", "--port", port],
    }
    return [str(word) for word in commands[target]]


def larder_command(binary, target, port):
    """Returns the command that starts a target with the defaults of redis-server. `binary` may also be a redis-server."""
    if Path(binary).name == "redis-server":
        return redis_command(port)
    flags = ["--enable-debug-command", "yes", "--maxmemory", "0", "--maxmemory-policy", "noeviction"]
    if target != "node":
        # On a busy machine, a node may be silent for a long time.
        flags += ["--backend-timeout-ms", "20000"]
    return default_command(binary, target, port) + flags


def snapshot_flags(binary, target, folder):
    """Returns the flags with which Larder can save, but does not when it stops."""
    if Path(binary).name == "redis-server":
        return []
    return ["--dir" if target in ("server", "cluster") else "--snapshot-dir", str(folder), "--shutdown-on-sigterm", "nosave"]


def environment():
    """Returns the environment of this process without settings for Larder."""
    return {name: value for name, value in os.environ.items() if not name.startswith("LARDER_")}


class Server:
    """A process that listens on `port` until `stop` is called or the with block ends. `log` is its output."""

    def __init__(self, command, port, log):
        self.port, self.log = port, Path(log)
        with open(log, "wb") as file:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, cwd=self.log.parent, env=environment()
            )
        deadline = time.monotonic() + READY_SECONDS
        while b"Ready" not in self.log.read_bytes():
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                raise ServerError(f"{' '.join(command)} did not start, see {self.log}")
            time.sleep(0.02)

    def stop(self):
        """Ends the process, and kills it if that takes too long."""
        self.process.terminate()
        try:
            self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        # The next server on this port would load the keys.
        shutil.rmtree(self.log.parent / f"larder-{self.port}", ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
