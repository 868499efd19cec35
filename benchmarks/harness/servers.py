"""Servers under test: starts them on free loopback ports, reads their CPU and memory, stops them."""

import contextlib
import functools
import os
import random
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NODE, REDIS, VALKEY = "Larder", "Redis 8.8", "Valkey 9.1"
# Their programs, which are also their packages at conda-forge, and versions.
PEERS = {REDIS: ("redis-server", "8.8.0"), VALKEY: ("valkey-server", "9.1.0")}
STORES = (NODE, *PEERS)
HOST = "127.0.0.1"
READY_SECONDS = 15  # to the first PONG, and to the first reply from behind a proxy
STOP_SECONDS = 5  # from SIGTERM to SIGKILL
SOCKET_SECONDS = 10
NUMBER = "0" * 12  # Placeholder for a number in the words of a `template`.


class BenchError(Exception):
    """An error that invalidates the results. It is printed to stderr, and the exit code is 1."""


def peer_program(name):
    """Returns the server of a peer."""
    return conda_program(*PEERS[name])


@functools.cache
def conda_program(name: str, version: str) -> Path:
    """Returns a program. Unless PATH has this version, it is installed under target/tools/."""
    script = 'set -e; source .ci/common.sh; need_tool "$1" "$2" >&2; command -v "$1"'
    done = subprocess.run(["bash", "-c", script, "benchmarks/run", name, version], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        raise BenchError(f"cannot get {name} from conda-forge")
    return Path(done.stdout.strip())


def tool(name):
    """Returns the path of a program. Those of Redis come with the peer, whichever the system has."""
    if name.startswith("redis-"):
        return str(peer_program(REDIS).with_name(name))
    # nutcracker is in /usr/sbin, which not every PATH contains.
    path = shutil.which(name, path=os.environ.get("PATH", "") + ":/usr/sbin:/usr/local/sbin")
    if path is None:
        raise BenchError(f"{name} is not installed: benchmarks/README.md lists the packages")
    return path


def free_ports(count, step=1):
    """Returns the first of `count` free ports, each `step` after the last.

    They are below the range that the system uses for outgoing connections. Otherwise, one of the load generator's
    thousands of connections could take a port between this check and the start of the server.
    """
    for _ in range(200):
        # Suites seed the shared generator, which would then repeat its ports.
        base = random.SystemRandom().randrange(20000, 32000 - count * step)
        try:
            for port in range(base, base + count * step, step):
                with socket.socket() as probe:
                    probe.bind((HOST, port))
        except OSError:
            continue
        return base
    raise BenchError(f"found no {count} free ports in a row")


def request(*words):
    """Encodes a RESP request."""
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        word = word.encode() if isinstance(word, str) else word
        parts.append(b"$%d\r\n%s\r\n" % (len(word), word))
    return b"".join(parts)


def template(*words):
    """Returns a RESP request in which `%` inserts numbers of twelve digits, like those of redis-benchmark."""
    return request(*words).replace(NUMBER.encode(), b"%012d")


def exchange(sock, requests, expected):
    """Sends requests and reads their replies, which must be exactly `expected`."""
    sock.sendall(requests)
    got = b""
    while len(got) < len(expected):
        chunk = sock.recv(1 << 20)
        if not chunk:
            raise BenchError("the connection was closed in the middle of replies")
        got += chunk
        # An error may be shorter than the expected reply, so do not wait for more data.
        if not expected.startswith(got):
            at = next((i for i, (a, b) in enumerate(zip(got, expected)) if a != b), len(expected))
            raise BenchError(f"unexpected reply: {got[max(0, at - 1) : at + 120]!r}")


class Server:
    """A server process."""

    def __init__(self, name, argv, port, folder):
        self.name, self.argv, self.port = name, [str(word) for word in argv], port
        self.log = folder / f"{name.replace(' ', '-')}-{port}.log"
        self.process = None
        self.began = None
        self.start_seconds = None
        self.start_rss = None

    def start(self, seconds=READY_SECONDS, pause=0.0005):
        """Starts the process and waits for its first PONG."""
        self.launch()
        self.wait_for_pong(seconds, pause)

    def launch(self):
        """Starts the process."""
        with self.log.open("wb") as log:
            self.began = time.monotonic()
            # The process has its own session, so Ctrl-C only reaches the runner, which then stops the servers itself.
            self.process = subprocess.Popen(
                self.argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.log.parent,
                start_new_session=True,
            )

    def wait_for_pong(self, seconds, pause):
        """Waits until the process serves."""
        while not self.answers(b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"):
            if self.process.poll() is not None:
                raise BenchError(f"{self.name} ended with code {self.process.returncode}: {self.tail()}")
            if time.monotonic() - self.began > seconds:
                raise BenchError(f"{self.name} did not answer PING in {seconds} s: {self.tail()}")
            time.sleep(pause)
        self.start_seconds = time.monotonic() - self.began
        self.start_rss = self.rss()

    def answers(self, asked, expected):
        """Returns whether the server currently sends this reply."""
        try:
            with socket.create_connection((HOST, self.port), timeout=1) as sock:
                exchange(sock, asked, expected)
        except (OSError, BenchError):
            return False
        return True

    def wait_for_backends(self):
        """Waits until a proxy reaches its backends: requests for missing keys of all backends must return null."""
        keys = 64
        asked = b"".join(request("GET", f"no-such-key:{i}") for i in range(keys))
        end = time.monotonic() + READY_SECONDS
        while not self.answers(asked, b"$-1\r\n" * keys):
            if time.monotonic() > end:
                raise BenchError(f"{self.name} did not reach its servers in {READY_SECONDS} s: {self.tail()}")
            time.sleep(0.01)

    @contextlib.contextmanager
    def conversation(self):
        """Opens a connection for `exchange`. Errors on it include the server's name."""
        try:
            with socket.create_connection((HOST, self.port), timeout=SOCKET_SECONDS) as sock:
                yield sock
        except (OSError, BenchError) as error:
            raise BenchError(f"{self.name}: {error}") from error

    def dbsize(self):
        """Returns the number of keys on the server."""
        with self.conversation() as sock:
            sock.sendall(request("DBSIZE"))
            reply = sock.makefile("rb").readline()
            if not reply.startswith(b":"):
                raise BenchError(f"unexpected reply to DBSIZE: {reply!r}")
            return int(reply[1:])

    def tail(self):
        """Returns the end of the server's output."""
        return self.log.read_text(errors="replace").strip()[-600:] or "(it printed nothing)"

    def cpu(self):
        """Returns the user and system time so far in seconds, for all threads, including those that have ended."""
        self.check()
        try:
            # This is the CPU clock of the process, as in clock_getcpuclockid(3), because /proc only has a resolution of
            # 10 ms.
            return time.clock_gettime(~self.process.pid << 3 | 2)
        except OSError as error:
            raise BenchError(f"{self.name} is gone: {self.tail()}") from error

    def rss(self):
        """Returns the resident memory in bytes."""
        self.check()
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) * 1024
        raise BenchError(f"{self.name} has no resident memory")

    def check(self):
        """Fails if the process has ended. A zombie still has an entry in /proc."""
        if self.process.poll() is not None:
            raise BenchError(f"{self.name} ended in the run, code {self.process.returncode}: {self.tail()}")

    def stop(self):
        """Stops the process, and kills it if necessary."""
        if self.process is None or self.process.poll() is not None:
            return
        self.process.terminate()
        try:
            self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Fleet:
    """Starts servers, and stops all of them at the end of its `with` block."""

    def __init__(self, larder, folder, workers):
        self.larder, self.folder, self.workers = larder, folder, workers
        self.servers = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # A second Ctrl-C must not interrupt this, as some servers would remain.
        handlers = {number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            for server in reversed(self.servers):
                server.stop()
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)

    def run(self, name, argv, port):
        """Starts a server of any kind."""
        server = Server(name, argv, port, self.folder)
        self.servers.append(server)
        server.start()
        return server

    def run_together(self, name, argvs):
        """Starts servers that answer only once they have found each other. `argvs` has a command for each port."""
        servers = [Server(name, argv, port, self.folder) for port, argv in argvs.items()]
        self.servers += servers
        for server in servers:
            server.launch()
        for server in servers:
            server.wait_for_pong(4 * READY_SECONDS, 0.1)
        return servers

    def store(self, name, under=(), flags=()):
        """Starts one of STORES."""
        return (self.node if name == NODE else self.peer)(name, under=under, flags=flags)

    def peer(self, name=REDIS, under=(), flags=()):
        """Starts a peer without snapshots, append-only file and memory limit, optionally under another program."""
        port = free_ports(1)
        options = ["--bind", HOST, "--save", "", "--appendonly", "no", "--maxmemory", 0, "--loglevel", "warning"]
        return self.run(name, [*under, peer_program(name), "--port", port, *options, *flags], port)

    def nutcracker(self, backends):
        """Starts twemproxy for redis-servers, with default settings and one connection to each."""
        port = free_ports(2)
        config = self.folder / f"nutcracker-{port}.yml"
        lines = [
            "bench:",
            f"  listen: {HOST}:{port}",
            "  redis: true",
            "  hash: fnv1a_64",
            "  distribution: ketama",
            "  auto_eject_hosts: false",
            "  preconnect: true",
            "  servers:",
            *[f"   - {HOST}:{backend.port}:1" for backend in backends],
        ]
        config.write_text("\n".join(lines) + "\n")
        argv = [tool("nutcracker"), "-c", config, "-a", HOST, "-s", port + 1]
        return self.run("twemproxy", argv, port)

    def node(self, name="larder node", workers=None, under=(), flags=()):
        """Starts a node without a memory limit, optionally under another program."""
        port = free_ports(1)
        argv = [*under, self.larder, "node", f"{HOST}:{port}", *self.parameters(workers), *flags]
        return self.run(name, argv, port)

    def coordinator(self, backends, name="larder coordinator", workers=None, under=(), flags=()):
        """Starts a coordinator for nodes or redis-servers, optionally under another program."""
        port = free_ports(1)
        nodes = [f"{HOST}:{backend.port}" for backend in backends]
        if under:
            # callgrind runs one thread at a time, so a heartbeat may be delayed for seconds.
            flags = [*flags, "--backend-timeout-ms", 60_000, "--connect-timeout-ms", 60_000]
        argv = [*under, self.larder, "coordinator", f"{HOST}:{port}", *nodes, *self.parameters(workers, memory=False), *flags]
        return self.run(name, argv, port)

    def server(self, under=(), flags=()):
        """Starts `larder server` alone, optionally under another program."""
        # By default, its members listen 10000 ports higher, where outgoing connections may be in the way.
        port, members = free_ports(1), f"{HOST}:{free_ports(5, 1000)}"
        argv = [*under, self.larder, "server", "--bind", HOST, "--port", port, "--cluster-addr", members, *self.parameters()]
        # The peers save nothing either.
        argv += ["--save", "", *flags]
        return self.run("larder server", argv, port)

    def up(self, flags=()):
        """Starts `larder up`: a coordinator and three nodes in one process."""
        port = free_ports(4)
        argv = [self.larder, "up", "--host", HOST, "--port", port, "--nodes", 3, *self.parameters(), *flags]
        return self.run("larder up", argv, port)

    def parameters(self, workers=None, memory=True):
        """Returns the arguments of every Larder server. A coordinator stores nothing, so it has no memory limit.

        0 workers selects the default: as many as the load requires, at most one per core. Any other number is fixed."""
        workers = self.workers if workers is None else workers
        return ["--workers", workers, *(["--workers-min", workers] if workers > 1 else []), *(["--maxmemory", 0] if memory else [])]
