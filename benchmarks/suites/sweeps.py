"""Throughput, CPU time and latency as a function of one variable: connections, size of values, workers, nodes behind a
coordinator, or keys per request. redis-benchmark drives both sides in turns."""

import csv
import statistics
from dataclasses import asdict, dataclass

from harness import load
from harness.load import Load, Side, redis_benchmark
from harness.servers import BenchError, exchange, request

MEMORY_BYTES = 200 << 20  # Maximum size of all values of a load.
POINT_SECONDS = 1.0
MOST_NODES = 16


@dataclass
class Point:
    """The median of the turns of one side, at one point of a sweep."""

    sweep: str
    at: int
    command: str
    server: str
    rps: float
    cpu_us: float
    p50_ms: float
    p99_ms: float
    generator_share: float


class Sweeps:
    """The measurements. Each adds points."""

    def __init__(self, fleet, rounds, smoke, say):
        self.fleet, self.rounds, self.smoke, self.say = fleet, 1 if smoke else min(rounds, 3), smoke, say
        self.points = []

    def measure(self, sweep, at, command, shape, sides):
        """Runs the same load against the sides in turns."""
        seconds = 0.1 if self.smoke else POINT_SECONDS
        turns = {side.name: [] for side in sides}
        counts = {side.name: self.requests(side, shape, seconds) for side in sides}
        for _ in range(self.rounds):
            for side in sides:
                before = side.cpu()
                row, generator = redis_benchmark(side.front.port, shape, counts[side.name], 120)
                cpu, rps = side.cpu() - before, float(row["rps"])
                cpu_us = cpu / counts[side.name] * 1e6
                share = generator / (counts[side.name] / rps)
                turns[side.name].append((rps, cpu_us, float(row["p50_latency_ms"]), float(row["p99_latency_ms"]), share))
        for name, found in turns.items():
            self.points.append(Point(sweep, at, command, name, *(statistics.median(values) for values in zip(*found))))
        words = [f"{p.server} {p.rps:,.0f}/s {p.cpu_us:.2f} us" for p in self.points[-len(sides) :]]
        self.say(f"{sweep} {at:,}: {command}: {', '.join(words)}")

    def requests(self, side, shape, seconds):
        """Returns how many requests take about this long."""
        requests = max(shape.connections, 50) * shape.pipeline
        while True:
            row, _ = redis_benchmark(side.front.port, shape, requests, 120)
            if requests / float(row["rps"]) > seconds / 4:
                return max(requests, round(float(row["rps"]) * seconds))
            requests *= 4

    def pair(self, fleet):
        """Starts a node and a redis-server."""
        return load.node(fleet)

    def connections(self):
        """Measures GETs without pipelining for an increasing number of clients."""
        with self.fleet() as fleet:
            sides = self.pair(fleet)
            for side in sides:
                load.fill(side)
            for count in (1, 50) if self.smoke else (1, 50, 1000, 5000):
                self.measure("connections", count, "get", Load(("-t", "get"), 1, connections=count), sides)

    def sizes(self):
        """Measures SETs and GETs for an increasing size of values."""
        with self.fleet() as fleet:
            sides = self.pair(fleet)
            for size in (64, 10_000) if self.smoke else (64, 1_000, 10_000, 100_000, 1_000_000):
                keys = min(load.KEYS, MEMORY_BYTES // size)
                for side in sides:
                    store(side, keys, size)
                for command in ("set", "get"):
                    shape = Load(("-t", command), 1, value_bytes=size, keys=keys)
                    self.measure("value bytes", size, command, shape, sides)

    def workers(self):
        """Measures GETs on a node for an increasing number of worker threads, compared with a redis-server."""
        with self.fleet() as fleet:
            redis = fleet.redis()
            peer = Side("redis-server", redis, [redis], [redis])
            load.fill(peer)
            for count in (1, 2):
                node = fleet.node(f"larder node {count}", workers=count)
                side = Side("larder node", node, [node], [node])
                load.fill(side)
                for pipeline in (1, 16):
                    self.measure("workers", count, f"get, pipeline {pipeline}", Load(("-t", "get"), pipeline), [side, peer])

    def nodes(self):
        """Measures GETs through a coordinator and through nutcracker, for an increasing number of nodes. Only the CPU
        time of the proxies counts."""
        for count in (1, 2) if self.smoke else (1, 2, 4, 8, MOST_NODES):
            with self.fleet() as fleet:
                nodes = [fleet.node(f"larder node {number}") for number in range(count)]
                front = fleet.coordinator(nodes)
                peer = fleet.nutcracker(nodes)
                sides = [Side(proxy.name, proxy, [proxy], []) for proxy in (front, peer)]
                for side in sides:
                    side.front.wait_for_backends()
                    load.fill(side)
                for pipeline in (1, 16):
                    shape = Load(("-t", "get"), pipeline)
                    self.measure("nodes", count, f"get, pipeline {pipeline}", shape, sides)

    def keys(self):
        """Measures requests with many keys through the proxies, for the same two redis-servers."""
        with self.fleet() as fleet:
            sides = load.coordinator(fleet)
            for side in sides:
                side.front.wait_for_backends()
                load.fill(side)
            value = "x" * load.VALUE_BYTES
            for count in (10, 100):
                keys = ["key:__rand_int__"] * count
                self.measure("keys a request", count, "mget", Load(("MGET", *keys), 1), sides)
                pairs = [word for key in keys for word in (key, value)]
                self.measure("keys a request", count, "mset", Load(("MSET", *pairs), 1), sides)

    def run(self):
        """Runs all measurements."""
        for sweep in (self.connections, self.sizes, self.workers, self.nodes, self.keys):
            sweep()
        return self.points


def store(side, keys, size):
    """Stores the keys of redis-benchmark with values of this size, and removes all others."""
    value = b"x" * size
    with side.front.conversation() as sock:
        exchange(sock, request("FLUSHALL"), b"+OK\r\n")
        batch = max(1, (1 << 20) // size)
        for first in range(0, keys, batch):
            some = range(first, min(first + batch, keys))
            asked = b"".join(request("SET", f"key:{i:012d}", value) for i in some)
            exchange(sock, asked, b"+OK\r\n" * len(some))


def write(folder, points):
    """Writes the points as CSV."""
    if not points:
        return
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "sweeps.csv").open("w", newline="") as file:
        writer = csv.DictWriter(file, list(asdict(points[0])), lineterminator="\n")
        writer.writeheader()
        for point in points:
            writer.writerow({k: f"{v:.5g}" if isinstance(v, float) else v for k, v in asdict(point).items()})


def summary(points):
    """Returns a table of all points, and the picture."""
    if not points:
        return ""
    head = ["| | | server | requests/s | CPU us/request | p50 ms | p99 ms | generator cores |"]
    head += ["| --- | --- | --- | ---: | ---: | ---: | ---: | ---: |"]
    body = [
        f"| {p.sweep} {p.at:,} | {p.command} | {p.server} | {p.rps:,.0f} | {p.cpu_us:.3g} | {p.p50_ms:.3g} "
        f"| {p.p99_ms:.3g} | {p.generator_share:.2f} |"
        for p in points
    ]
    return "\n\n".join(["## One thing at a time", "\n".join(head + body), "![by connections, size, nodes](sweeps.svg)"])


def page(folder):
    """Returns the part for docs/performance.md."""
    return f"![Throughput, CPU and latency by connections, size of values and nodes]({folder}/sweeps.svg)"


def check(points):
    """Fails if a value is implausible."""
    for point in points:
        if min(point.rps, point.p99_ms) <= 0:
            raise BenchError(f"a figure is zero: {point}")
