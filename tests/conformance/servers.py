"""The servers that are compared here: Larder's node and coordinator, and redis-server."""

import os
import random
import shutil
import socket
import subprocess
import time
from pathlib import Path

HOST = "127.0.0.1"
ROOT = Path(__file__).resolve().parent.parent.parent
BINARY = ROOT / "target/debug/larder"
READY_SECONDS, STOP_SECONDS = 60, 10


class ServerError(Exception):
    """A server is missing or does not start."""


def program(name):
    """Returns the path of a program from a Debian package."""
    path = shutil.which(name)
    if path is None:
        raise ServerError(f"{name} is missing: apt-get install tcl redis-server redis-tools")
    return path


def free_ports(count):
    """Returns the first of `count` consecutive free ports, below the range for outgoing connections."""
    for _ in range(200):
        base = random.SystemRandom().randrange(12000, 32000 - count)
        try:
            for port in range(base, base + count):
                with socket.socket() as probe:
                    probe.bind((HOST, port))
        except OSError:
            continue
        return base
    raise ServerError(f"there are no {count} free ports in a row")


def redis_command(port):
    """Returns the command for a redis-server without persistence."""
    options = {"port": port, "bind": HOST, "save": "", "enable-debug-command": "yes"}
    return [program("redis-server"), *(word for name, value in options.items() for word in (f"--{name}", str(value)))]


def larder_command(binary, target, port):
    """Returns the command for a target: a "node", the "coordinator" of a cluster, or that of a "fixed" list. These have
    three nodes, on the next ports. `binary` may also be a redis-server."""
    if Path(binary).name == "redis-server":
        return redis_command(port)
    role = ["node", f"{HOST}:{port}"]
    if target != "node":
        # On a busy machine, a node may be silent for a long time.
        role = ["up", *(["--fixed"] if target == "fixed" else []), "--port", str(port), "--backend-timeout-ms", "20000"]
    # These are the defaults of redis-server.
    return [str(binary), *role, "--enable-debug-command", "yes", "--maxmemory", "0", "--maxmemory-policy", "noeviction"]


def snapshot_flags(binary, folder):
    """Returns the flags with which Larder can save, and yet starts empty every time."""
    return [] if Path(binary).name == "redis-server" else ["--snapshot-dir", str(folder), "--shutdown-on-sigterm", "nosave"]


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

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
