"""The load: redis-benchmark drives Larder and its peers in turns."""

import csv
import os
import statistics
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass

from harness import servers
from harness.report import number
from harness.servers import NODE, NUMBER, REDIS, STORES, VALKEY, BenchError, Server

CONNECTIONS = 50
VALUE_BYTES = 64
KEYS = 100_000
PIPELINES = (1, 16, 64)
COMMANDS = ("set", "get")
LIMIT_SECONDS = 60  # By which a turn may be longer than planned.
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
    tls_port: int | None = None

    @property
    def port(self):
        """Returns the port that gets the load."""
        return self.tls_port or self.front.port

    def cpu(self):
        """Returns the CPU time used so far, in seconds."""
        return sum(server.cpu() for server in self.counted)

    def settle(self):
        """Waits until the servers leave the cores to the next side. I/O threads may go on polling after a load."""
        for _ in range(200):
            before = self.cpu()
            time.sleep(0.01)
            if self.cpu() - before < 0.003:
                return


@dataclass
class Turn:
    """A run of a load against one side."""

    requests: int
    rps: float
    cpu_us: float  # Of the servers, per request.
    p50_us: float
    p99_us: float
    generator_share: float | None  # Of one core.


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
    # The first column is the command, whose quotes redis-benchmark does not escape.
    rows = list(csv.DictReader(printed.replace(f'"{" ".join(load.command)}"', "command").splitlines()))
    # It ends with code 1 on the first error reply.
    if child.returncode != 0 or complaints or len(rows) != 1:
        said = " / ".join([*printed.strip().splitlines(), *complaints])[-400:]
        why = f"was stopped after {limit:.0f} s" if child.returncode == -9 else f"ended with code {child.returncode}"
        raise BenchError(f"redis-benchmark {' '.join(load.command)[:60]} -P {load.pipeline} {why}: {said}")
    return rows[0], usage.ru_utime + usage.ru_stime


def requests_for(load, rate, seconds):
    """Returns a number of requests in whole batches for all connections, so that none is idle long before the end."""
    batch = load.connections * load.pipeline
    return max(2, round(rate * seconds / batch)) * batch


def calibrate(side, load, seconds):
    """Returns how many requests take about this long. Also warms up both ends."""
    batch, batches = load.connections * load.pipeline, 2
    while True:
        row, _ = redis_benchmark(side.port, load, batches * batch, LIMIT_SECONDS + seconds)
        # redis-benchmark counts whole milliseconds, and gives a rate of 0 for less than one.
        rate = float(row["rps"])
        took = max(0.001, batches * batch / rate if rate else 0)
        # The first run may be slow only because it is the first.
        if took > seconds / 5 and batches > 2:
            side.settle()
            return requests_for(load, batches * batch / took, seconds)
        batches = max(batches + 1, round(batches * min(30, seconds / 3 / took)))


def turn(side, load, requests, limit=LIMIT_SECONDS):
    """Runs the load once against one side, and measures it."""
    before = side.cpu()
    row, generator = redis_benchmark(side.port, load, requests, limit)
    cpu, rps = side.cpu() - before, float(row["rps"])
    if min(rps, cpu) <= 0:
        raise BenchError(f"{side.name}: a figure is zero: {row}, CPU {cpu} s")
    side.settle()
    waits = (float(row[f"{name}_latency_ms"]) * 1000 for name in ("p50", "p99"))
    return Turn(requests, rps, cpu / requests * 1e6, *waits, generator * rps / requests)


def in_turns(sides, load, rounds, seconds, prepare=None):
    """Returns the turns of each side by its name. `prepare` gets the server and the number of requests before each."""
    counts = [calibrate(side, load, seconds) for side in sides]
    found = {side.name: [] for side in sides}
    for _ in range(rounds):
        for at, side in enumerate(sides):
            if prepare:
                prepare(side.front, counts[at])
            found[side.name].append(last := turn(side, load, counts[at], LIMIT_SECONDS + 10 * seconds))
            # A pause during the calibration must not make all turns so short that connecting dominates them.
            counts[at] = requests_for(load, min(last.rps, last.requests * 1000), seconds)
    return found


def median(turns, figure="cpu_us"):
    """Returns the median of a field of some turns."""
    return statistics.median(getattr(turn, figure) for turn in turns)


def ratios(turns, others, figure="cpu_us"):
    """Divides a field of each turn by that of another side's turn in the same round."""
    return [getattr(one, figure) / getattr(other, figure) for one, other in zip(turns, others)]


def ratio(turns, others, figure="cpu_us"):
    """Returns the median of these ratios."""
    return statistics.median(ratios(turns, others, figure))


def cpu_head(title):
    """Returns the head of a table of `cpu_row`s."""
    return f"| {title}, {REDIS} = 1 | {NODE} | {VALKEY} | {REDIS}, µs |\n| --- | ---: | ---: | ---: |"


def cpu_row(name, found):
    """Returns a row for the turns of `stores`."""
    ours, valkey = (ratio(found[side], found[REDIS]) for side in (NODE, VALKEY))
    return f"| {name} | {ours:.2f} | {valkey:.2f} | {number(median(found[REDIS]))} |"


def depth(pipeline):
    """Names a pipeline."""
    return "no pipelining" if pipeline == 1 else f"pipeline {pipeline}"


def for_keys(sock, keys, command, reply, *words):
    """Sends a request for each key of redis-benchmark, and checks the replies."""
    asked = servers.template(command, f"key:{NUMBER}", *words)
    together = min(1000, 1 + (1 << 20) // len(asked))
    for first in range(0, keys, together):
        some = range(first, min(first + together, keys))
        servers.exchange(sock, b"".join(asked % key for key in some), reply * len(some))


def fill(side, keys=KEYS, size=VALUE_BYTES):
    """Stores every key, so that all GETs hit. If the side has its stores to itself, other keys are removed."""
    with side.front.conversation() as sock:
        if side.stores:
            servers.exchange(sock, servers.request("FLUSHALL", "SYNC"), b"+OK\r\n")
        for_keys(sock, keys, "SET", b"+OK\r\n", b"x" * size)


def check(side, keys, size):
    """Checks after the load that every key still exists with its full length, and that there are no other keys."""
    with side.front.conversation() as sock:
        for_keys(sock, keys, "STRLEN", b":%d\r\n" % size)
    stored = [server.dbsize() for server in side.stores]
    if stored and (sum(stored) != keys or 0 in stored):
        raise BenchError(f"{side.name}: {keys} keys were stored, its servers have {stored}")


def alone(server, name=None):
    """Returns the side of a single process."""
    return Side(name or server.name, server, [server], [server])


def stores(fleet):
    """Starts a node and the peers."""
    return [alone(fleet.store(name)) for name in STORES]


def coordinator(fleet, count=2):
    """Starts a coordinator and twemproxy for the same redis-servers. Only the CPU time of the proxies counts."""
    backends = [fleet.peer() for _ in range(count)]
    proxies = [fleet.coordinator(backends, "coordinator"), fleet.nutcracker(backends)]
    for proxy in proxies:
        proxy.wait_for_backends()
    # The proxies distribute keys differently, so some keys are on two servers.
    return [Side(proxy.name, proxy, [proxy], []) for proxy in proxies]


def fixed_list(fleet, flags=()):
    """Starts a coordinator and two nodes. The CPU time of all counts."""
    nodes = [fleet.node(flags=flags) for _ in range(2)]
    front = fleet.coordinator(nodes, flags=flags)
    front.wait_for_backends()
    return Side("coordinator and two nodes", front, [front, *nodes], nodes)
