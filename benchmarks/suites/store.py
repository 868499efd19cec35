"""Measurements of the store, compared with the peers: memory per item, hit ratios, memory while the sizes of values
change, the delay until expired keys free their memory, and how long other clients wait meanwhile."""

import itertools
import json
import lzma
import random
import socket
import struct
import subprocess
import time
from collections import OrderedDict
from dataclasses import dataclass
from pathlib import Path

from harness.job import say
from harness.servers import HOST, NODE, STORES, BenchError, free_ports, request

TRACE = Path(__file__).resolve().parent.parent / "traces" / "orm-busy.trace.xz"
BATCH = 50  # GETs that are sent together in most loads, followed by SETs of the keys that were missed.
MIB = 1 << 20
# Values that do not shrink, so that all servers evict alike.
NOISE = random.Random(0).randbytes(30_000)
LRU, LFU, S3FIFO = "allkeys-lru", "allkeys-lfu", "allkeys-s3fifo"
# An exact LRU for all keys, with a fixed overhead per item: the reference for the effect of shards and size classes.
SIMULATED, SIMULATED_BYTES = "exact LRU", 26


@dataclass
class Figure:
    """A measured value."""

    benchmark: str
    load: str
    server: str
    what: str
    value: float


@dataclass
class Sample:
    """Memory at a time, in bytes."""

    server: str
    seconds: float
    rss: int
    used: int
    limit: int


class Client:
    """A connection that sends requests and reads simple replies."""

    def __init__(self, port):
        self.socket = socket.create_connection((HOST, port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb", buffering=1 << 18)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def read(self):
        """Returns one reply: bytes, int, a list of these, or None."""
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"$":
            return None if rest == b"-1" else self.file.read(int(rest) + 2)[:-2]
        if kind == b":":
            return int(rest)
        if kind == b"+":
            return rest
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        raise BenchError(f"unexpected reply: {line!r}")

    def refusals(self, count):
        """Reads the replies to SETs, and returns how many are OOM. Redis refuses a few even with an evicting policy."""
        others = [line for line in itertools.islice(self.file, count) if line != b"+OK\r\n"]
        if wrong := [line for line in others if not line.startswith(b"-OOM")]:
            raise BenchError(f"unexpected reply: {wrong[0]!r}")
        return len(others)

    def ask(self, *words):
        """Sends a request and returns its reply."""
        self.socket.sendall(request(*(str(w) if isinstance(w, int) else w for w in words)))
        return self.read()

    def info(self, section="memory"):
        """Returns a section of INFO."""
        text = self.ask("INFO", section).decode()
        return dict(line.split(":", 1) for line in text.split("\r\n") if ":" in line)

    def used(self):
        """Returns used_memory in bytes."""
        return int(self.info()["used_memory"])


class Bench:
    """The measurements. Each adds values."""

    def __init__(self, job):
        self.fleet, self.tool, self.smoke, self.size = job.fleet, job.tool(), job.smoke, job.size
        self.figures, self.samples, self.lags = [], [], {}

    def add(self, *fields):
        """Adds a value, and prints it."""
        figure = Figure(*fields)
        self.figures.append(figure)
        say(f"{figure.benchmark}, {figure.load}: {figure.server}: {figure.what} {figure.value:,.4g}")

    def fill(self, server, count, *options):
        """Sets keys as fast as the server accepts them."""
        argv = [self.tool, "fill", f"{HOST}:{server.port}", "--count", count, *options]
        done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=900)
        if done.returncode != 0:
            raise BenchError(f"filling {server.name}: {done.stderr.strip()}")

    def each(self):
        """Starts a node and then each peer, each without the others."""
        for name in STORES:
            with self.fleet() as fleet:
                yield fleet.store(name)

    def memory(self):
        """Measures the resident memory per item, without its key and value."""
        loads = [
            ("32 bytes", 2_000_000, 32, []),
            ("32 bytes, TTL", 2_000_000, 32, ["--ttl", 100_000]),
            ("100 bytes", 1_000_000, 100, []),
            ("1,000 bytes", 400_000, 1000, []),
            ("30 to 600 bytes", 1_000_000, None, ["--mixed"]),
        ]
        for load, count, value, options in loads:
            count = self.size(20_000, count, count)
            options = [*options, *(["--value-bytes", value] if value else [])]
            for server in self.each():
                with Client(server.port) as client:
                    used, rss = client.used(), server.rss()
                    self.fill(server, count, *options)
                    time.sleep(self.size(0.1, 0.7, 2))
                    grown, counted = server.rss() - rss, client.used() - used
                    # The mean of u^3 is a quarter if u is uniform.
                    payload = 16 + (value or 30 + 570 / 4)
                    self.add("memory", load, server.name, "overhead", grown / count - payload)
                    self.add("memory", load, server.name, "uncounted", (server.rss() - client.used()) / MIB)
                    self.add("memory", load, server.name, "counted", counted / grown)

    def hits(self):
        """Measures hit ratios of cache-aside clients with the same amount of memory."""
        for load, budget, batch, ids, sizes in hit_loads(self.size(40, 1, 1), self.size(False, False, True)):
            for name in STORES:
                for policy in (LRU, S3FIFO if name == NODE else LFU):
                    with self.fleet() as fleet, Client(fleet.store(name).port) as client:
                        client.ask("CONFIG", "SET", "maxmemory-policy", policy)
                        # What a server allocates at the first use of a command is no part of the budget.
                        look_aside(client, 1, ids[:1], sizes)
                        client.used()
                        client.ask("CONFIG", "SET", "maxmemory", client.used() + budget)
                        ratio = look_aside(client, batch, ids, sizes)
                    self.add("hits", load, f"{name}, {policy.removeprefix('allkeys-')}", "hit ratio", ratio)
            self.add("hits", load, SIMULATED, "hit ratio", simulated(budget, batch, ids, sizes))

    def churn(self):
        """Measures the resident memory under a limit while the sizes of values change."""
        limit = self.size(32, 128, 256) * MIB
        count = self.size(25_000, 600_000, 2_500_000)
        phases = [(50, 1500, count), (1500, 100, count), (20_000, 20_000, count // 40), (60, 700, count), (700, 30, count)]
        for server in self.each():
            with Client(server.port) as client:
                start = server.rss()
                client.ask("CONFIG", "SET", "maxmemory-policy", LRU)
                client.ask("CONFIG", "SET", "maxmemory", limit)
                began, most, refused = time.monotonic(), 0, 0
                for number, batch in enumerate(drifting(phases)):
                    client.socket.sendall(b"".join(batch))
                    refused += client.refusals(len(batch))
                    rss = server.rss()
                    most = max(most, rss - start)
                    if number % (count // 20_000) == 0:
                        self.samples.append(Sample(server.name, time.monotonic() - began, rss, client.used(), limit))
                load = f"{sum(sets for _, _, sets in phases):,} SETs, limit {limit // MIB} MiB"
                self.add("churn", load, server.name, "most resident", most / MIB)
                self.add("churn", load, server.name, "refused", refused)
                ratio = float(client.info()["mem_fragmentation_ratio"])
                self.add("churn", load, server.name, "fragmentation at the end", ratio)

    def expiry(self):
        """Measures how long an expired key that no client accesses still takes memory."""
        keys, over = self.size(20_000, 150_000, 1_000_000), self.size(2_000, 8_000, 60_000)
        for server in self.each():
            with Client(server.port) as client:
                first = int(time.time() * 1000) + self.size(1_500, 2_000, 10_000)
                self.fill(server, keys, "--expire-from", first, "--expire-over", over)
                if time.time() * 1000 > first:
                    raise BenchError(f"{server.name}: filling took longer than the keys live")
                lags, gone = [], 0
                end = first + over + self.size(2_000, 5_000, 20_000)
                while gone < keys and (now := time.time() * 1000) < end:
                    left = client.ask("DBSIZE")
                    # The time is taken after the reply, so keys may have been removed slightly earlier, but not later.
                    lags += [max(0.0, now - (first + over * k / keys)) for k in range(gone, keys - left)]
                    gone = keys - left
                    time.sleep(0.002)
                # The delay of the remaining keys is at least this long.
                lags += [end - (first + over * k / keys) for k in range(gone, keys)]
                lags.sort()
                self.lags[server.name] = lags[:: max(1, len(lags) // 1000)]
                load = f"{keys:,} keys in {over // 1000} s"
                for what, part in (("median", 0.5), ("p99", 0.99), ("longest", 1)):
                    self.add("expiry", f"{load}: {what}", server.name, "delay, ms", lags[min(len(lags) - 1, int(len(lags) * part))])
                self.add("expiry", f"{load}: longest", server.name, "left at the end", keys - gone)

    def spikes(self):
        """Measures the longest wait of a client while the server executes an expensive request of another one."""
        keys = self.size(100_000, 2_000_000, 10_000_000)
        for start in (*STORES, "bare"):
            with self.fleet() as fleet:
                if start == "bare":
                    port = free_ports(1)
                    server = fleet.run("bare server", [self.tool, "bare", f"{HOST}:{port}"], port)
                else:
                    server = fleet.store(start)
                with Client(server.port) as client:
                    self.spikes_of(server, client, keys, start != "bare")

    def spikes_of(self, server, client, keys, stores):
        """Runs all expensive requests on a server."""
        client.ask("CONFIG", "SET", "maxmemory-policy", LRU)
        self.probe(server, f"growing to {keys:,} keys", lambda: self.fill(server, keys))
        self.probe(server, f"KEYS over {keys:,} keys", lambda: client.ask("KEYS", "*77*"))
        self.probe(server, f"FLUSHALL of {keys:,} keys", lambda: client.ask("FLUSHALL"))
        # A virtual machine may report freed memory to its host two seconds later, which stops all of its processes for
        # tens of milliseconds at a time. That must not count towards the next requests.
        time.sleep(self.size(0, 3, 5))
        large = b"x" * (100 * MIB // (100 if self.smoke else 1))
        for _ in range(self.size(1, 1, 3)):
            client.ask("SET", "large", large)
            self.probe(server, "DEL of 100 MB", lambda: client.ask("DEL", "large"))
        self.fill(server, keys)
        limit = client.used() // 2 if stores else 0

        def halve():
            client.ask("CONFIG", "SET", "maxmemory", limit)
            end = time.monotonic() + self.size(5, 15, 60)
            while stores and client.used() > limit * 1.01 and time.monotonic() < end:
                time.sleep(0.05)

        self.probe(server, "halving maxmemory", halve)

    def probe(self, server, load, action):
        """Sends GETs one after another while `action` runs, and for half a second after it."""
        argv = [str(self.tool), "probe", f"{HOST}:{server.port}"]
        probing = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        time.sleep(0.2)
        began = time.monotonic()
        action()
        took = time.monotonic() - began
        time.sleep(0.5)
        out, _ = probing.communicate(timeout=60)
        if probing.returncode != 0:
            raise BenchError(f"probing {server.name} failed")
        waits = json.loads(out)
        self.add("spikes", load, server.name, "longest, ms", waits["max_ms"])
        self.add("spikes", load, server.name, "p99.99, ms", waits["p9999_ms"])
        self.add("spikes", load, server.name, "took, s", took)


BENCHMARKS = {name: getattr(Bench, name) for name in ("memory", "hits", "churn", "expiry", "spikes")}


def drifting(phases):
    """Yields batches of SETs for random keys. In each phase, the mean size of values moves from one figure to another."""
    uniform = random.Random(1).random
    asked = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%s\r\n"
    for first, last, sets in phases:
        for done in range(0, sets, 500):
            mean = first + (last - first) * done / sets
            sizes = [int(mean * (0.5 + uniform())) for _ in range(min(500, sets - done))]
            yield [asked % (uniform() * 4_000_000, size, NOISE[:size]) for size in sizes]


def hit_loads(part, unbatched):
    """Returns the loads: name, memory limit in bytes, requests sent together, ids in the order of access, and a
    function for the size of an id's value."""
    numbers = random.Random(1)
    ids, requests = 500_000, 400_000 // part
    weights, total = [], 0.0
    for rank in range(1, ids + 1):
        total += 1 / rank
        weights.append(total)
    ranks = list(range(ids))
    numbers.shuffle(ranks)
    zipf = [ranks[rank] for rank in numbers.choices(range(ids), cum_weights=weights, k=requests)]
    fresh = iter(range(ids, ids + requests))
    scan = [next(fresh) if numbers.random() < 0.3 else key for key in zipf]

    def cubed(key):
        return int(30 + 570 * ((key * 2654435761 % 2**32) / 2**32) ** 3)

    yield "zipf", 16 * MIB, BATCH, zipf, cubed
    yield "scan", 16 * MIB, BATCH, scan, cubed
    with lzma.open(TRACE) as file:
        busy = [key for (key,) in struct.iter_unpack(">I", file.read(4 * (1_000_000 // part)))]
    yield "orm-busy", MIB, BATCH, busy, lambda _: 128
    # A quarter of its requests are repeated within fifty. In batches, a key that was missed would not have been set
    # before the next request for it.
    if unbatched:
        yield "orm-busy one at a time", MIB, 1, busy, lambda _: 128


def simulated(budget, together, ids, sizes):
    """Returns the hit ratio of an exact LRU with the requests of `look_aside`."""
    keys, used, hits = OrderedDict(), 0, 0
    for at in range(0, len(ids), together):
        missed = []
        for key in ids[at : at + together]:
            if key in keys:
                keys.move_to_end(key)
                hits += 1
            else:
                missed.append(key)
        for key in missed:
            if key in keys:
                keys.move_to_end(key)
                continue
            keys[key] = 17 + sizes(key) + SIMULATED_BYTES
            used += keys[key]
            while used > budget:
                used -= keys.popitem(last=False)[1]
    return hits / len(ids)


def look_aside(client, together, ids, sizes):
    """Returns the hit ratio of a client that requests these ids in batches, and sets the keys that it missed."""
    hits = 0
    for at in range(0, len(ids), together):
        batch = ids[at : at + together]
        keys = [b"object:%010d" % key for key in batch]
        client.socket.sendall(b"".join(b"*2\r\n$3\r\nGET\r\n$17\r\n%s\r\n" % key for key in keys))
        missed = [place for place in range(len(keys)) if client.read() is None]
        hits += len(keys) - len(missed)
        if missed:
            client.socket.sendall(b"".join(request("SET", keys[p], NOISE[: sizes(batch[p])]) for p in missed))
            client.refusals(len(missed))
    return hits / len(ids)
