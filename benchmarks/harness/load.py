"""The load and the comparisons: redis-benchmark drives Larder and its peer in turns."""

import csv
import os
import statistics
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass

from harness import servers
from harness.servers import BenchError, Server

CONNECTIONS = 50
VALUE_BYTES = 64
KEYS = 100_000
PIPELINES = (1, 16, 64)
COMMANDS = ("set", "get")
STARTS = 5
# Larder with default settings, its peer, and Larder with one worker per server, in the order of their turns.
SIDES = ("larder", "peer", "single")
SINGLE = ", 1 worker"
# redis-benchmark begins with CONFIG GET, on which nutcracker closes the connection. redis-benchmark prints this warning
# and continues.
HARMLESS = {"WARNING: Could not fetch server CONFIG"}


@dataclass(frozen=True)
class Load:
    """A load of redis-benchmark."""

    command: tuple  # The name of one of its built-in tests, or the words of a request.
    pipeline: int
    connections: int = CONNECTIONS
    value_bytes: int = VALUE_BYTES
    keys: int = KEYS


@dataclass
class Side:
    """One side of a comparison: the server that gets the load, and those whose CPU time is measured."""

    name: str
    front: Server
    counted: list[Server]
    stores: list[Server]  # Those with the keys, if all were stored through `front`: their number is checked.

    def cpu(self):
        """Returns the CPU time used so far, in seconds."""
        return sum(server.cpu() for server in self.counted)


@dataclass
class Turn:
    """A run of redis-benchmark against one side."""

    comparison: str
    pipeline: int
    command: str
    round: int
    side: str  # One of SIDES.
    server: str
    requests: int
    seconds: float
    rps: float
    server_cpu: float
    generator_cpu: float
    p50_ms: float
    p99_ms: float

    @property
    def cpu_us(self):
        """Returns the CPU time of the servers per request, in microseconds."""
        return self.server_cpu / self.requests * 1e6

    @property
    def generator_share(self):
        """Returns the CPU time of the load generator as a fraction of one core."""
        return self.generator_cpu / self.seconds


@dataclass
class Memory:
    """Resident memory of a server."""

    comparison: str
    server: str
    start: int
    loaded: int  # With all keys stored, before the load.
    end: int  # After the load.


@dataclass
class Start:
    """The start of a server: seconds until the first PONG, and resident memory at that time."""

    server: str
    repeat: int
    seconds: float
    rss: int


def redis_benchmark(port, load, requests, limit):
    """Runs redis-benchmark once. Returns its CSV row as a dictionary, and its CPU time in seconds."""
    options = {"h": servers.HOST, "p": port, "c": load.connections, "d": load.value_bytes, "r": load.keys}
    options |= {"P": load.pipeline, "n": requests}
    argv = [servers.tool("redis-benchmark"), *(str(word) for k, v in options.items() for word in (f"-{k}", v))]
    argv += ["--csv", *load.command]
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=err, start_new_session=True)
        timer = threading.Timer(limit, child.kill)
        timer.start()
        try:
            # wait4 returns the CPU time of this child only.
            _, status, usage = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
        finally:
            timer.cancel()
            if child.returncode is None:
                child.kill()
                child.wait()
        out.seek(0)
        err.seek(0)
        printed, complaints = out.read(), [line for line in err.read().splitlines() if line not in HARMLESS]
    rows = list(csv.DictReader(printed.splitlines()))
    # It ends with code 1 on the first error reply.
    if child.returncode != 0 or complaints or len(rows) != 1:
        said = " / ".join([*printed.strip().splitlines(), *complaints])[-400:]
        why = f"was stopped after {limit:.0f} s" if child.returncode == -9 else f"ended with code {child.returncode}"
        raise BenchError(f"redis-benchmark {' '.join(load.command)[:60]} -P {load.pipeline} {why}: {said}")
    return rows[0], usage.ru_utime + usage.ru_stime


def calibrate(side, command, pipeline, seconds):
    """Returns how many requests take about this long. Also warms up both ends."""
    requests = 5_000 * pipeline
    while True:
        row, _ = redis_benchmark(side.front.port, Load(("-t", command), pipeline), requests, 60)
        rate = float(row["rps"])
        if rate <= 0:
            raise BenchError(f"{side.name}: redis-benchmark saw no requests")
        if requests / rate > min(0.1, seconds / 3):
            # Use whole batches for all connections, so that none is idle long before the end.
            batch = CONNECTIONS * pipeline
            return max(1, round(rate * seconds / batch)) * batch
        requests *= 4


def turn(key, side, which, requests, limit):
    """Runs the load once against one side, and measures it."""
    comparison, pipeline, command, number = key
    before = side.cpu()
    row, generator = redis_benchmark(side.front.port, Load(("-t", command), pipeline), requests, limit)
    cpu = side.cpu() - before
    rps = float(row["rps"])
    p50, p99 = float(row["p50_latency_ms"]), float(row["p99_latency_ms"])
    if min(rps, cpu, generator, p50, p99) <= 0:
        raise BenchError(f"{side.name}, {command}, pipeline {pipeline}: a figure is zero: {row}, CPU {cpu} s")
    names = (comparison, pipeline, command, number, which, side.name)
    return Turn(*names, requests, requests / rps, rps, cpu, generator, p50, p99)


def keys():
    """Returns the keys of redis-benchmark, in batches."""
    for first in range(0, KEYS, 1000):
        yield [f"key:{i:012d}" for i in range(first, first + 1000)]


def fill(side):
    """Stores every key, so that all GETs hit."""
    value = b"x" * VALUE_BYTES
    with side.front.conversation() as sock:
        for batch in keys():
            asked = b"".join(servers.request("SET", key, value) for key in batch)
            servers.exchange(sock, asked, b"+OK\r\n" * len(batch))


def check(side):
    """Checks after the load that every key still exists with its full length, and that there are no other keys."""
    with side.front.conversation() as sock:
        for batch in keys():
            asked = b"".join(servers.request("STRLEN", key) for key in batch)
            servers.exchange(sock, asked, b":%d\r\n" % VALUE_BYTES * len(batch))
    stored = [server.dbsize() for server in side.stores]
    if stored and (sum(stored) != KEYS or 0 in stored):
        raise BenchError(f"{side.name}: {KEYS} keys were stored, its servers have {stored}")


def node(fleet, with_single=False):
    """(a) A node compared with redis-server."""

    def larder(suffix="", workers=None):
        server = fleet.node(f"larder node{suffix}", workers)
        return Side(server.name, server, [server], [server])

    redis = fleet.redis()
    return compared(larder, Side("redis-server", redis, [redis], [redis]), with_single)


def coordinator(fleet, with_single=False):
    """(b) The coordinator compared with nutcracker, for the same two redis-servers. Only the CPU time of the proxies
    counts."""
    backends = [fleet.redis("redis-server 1"), fleet.redis("redis-server 2")]

    def larder(suffix="", workers=None):
        server = fleet.coordinator(backends, f"larder coordinator{suffix}", workers)
        # The proxies distribute keys differently, so some keys are on both servers.
        return Side(server.name, server, [server], [])

    nutcracker = fleet.nutcracker(backends)
    return compared(larder, Side("nutcracker", nutcracker, [nutcracker], []), with_single)


def cluster(fleet, with_single=False):
    """(c) A coordinator and two nodes compared with a single redis-server without a proxy. The CPU time of all
    processes counts."""

    def larder(suffix="", workers=None):
        nodes = [fleet.node(f"larder node {number}{suffix}", workers) for number in (1, 2)]
        front = fleet.coordinator(nodes, f"larder coordinator{suffix}", workers)
        return Side(f"larder coordinator + 2 nodes{suffix}", front, [front, *nodes], nodes)

    redis = fleet.redis()
    return compared(larder, Side("redis-server", redis, [redis], [redis]), with_single)


def compared(larder, peer, with_single):
    """Returns the sides in the order of SIDES. `larder` starts that of Larder."""
    return [larder(), peer, *([larder(SINGLE, 1)] if with_single else [])]


COMPARISONS = {"node": node, "coordinator": coordinator, "cluster": cluster}


def compare(name, make_fleet, rounds, seconds, say):
    """Runs a comparison for all pipelines and commands. Returns its turns, and the memory of its servers."""
    turns = []
    with make_fleet() as fleet:
        # If a number of workers was requested, there is no side with default settings to compare.
        sides = dict(zip(SIDES, COMPARISONS[name](fleet, with_single=fleet.workers == 0)))
        for side in sides.values():
            say(f"{name}: storing {KEYS} keys through {side.name}")
            side.front.wait_for_backends()
            fill(side)
        loaded = [server.rss() for server in fleet.servers]
        for pipeline in PIPELINES:
            for command in COMMANDS:
                requests = {which: calibrate(side, command, pipeline, seconds) for which, side in sides.items()}
                for number in range(1, rounds + 1):
                    for which, side in sides.items():
                        key = (name, pipeline, command, number)
                        turns.append(turn(key, side, which, requests[which], 30 + 10 * seconds))
                say(f"{name}: {command}, pipeline {pipeline}: {glance(turns[-len(sides) * rounds :])}")
        for side in sides.values():
            check(side)
        memory = [
            Memory(name, server.name, server.start_rss, rss, server.rss())
            for server, rss in zip(fleet.servers, loaded)
        ]
    return turns, memory


def glance(turns):
    """Formats the medians of some turns, to show the progress."""
    words = []
    for which in dict.fromkeys(turn.side for turn in turns):
        mine = [turn for turn in turns if turn.side == which]
        rps = statistics.median(turn.rps for turn in mine)
        cpu = statistics.median(turn.cpu_us for turn in mine)
        words.append(f"{mine[0].server} {rps:,.0f}/s {cpu:.2f} us")
    return ", ".join(words)


def starts(make_fleet, say):
    """Starts servers in turns: `larder up` (four servers in one process), a node, and redis-server."""
    found = []
    began = time.monotonic()
    for repeat in range(1, STARTS + 1):
        for kind in ("up", "node", "redis"):
            with make_fleet() as fleet:
                server = getattr(fleet, kind)()
                found.append(Start(server.name, repeat, server.start_seconds, server.start_rss))
    say(f"{len(found)} starts in {time.monotonic() - began:.1f} s")
    return found
