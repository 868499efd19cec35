"""Measures how fast slots move with their keys when a node joins, and how this affects clients.

usage: benchmarks/run --only moving [ITEMS [CASE ...]]

A third node joins two that have ITEMS items (default: three
million) of 16 + 32 bytes. The cases, all of them by default:

  idle     without load
  large    the same with a tenth as many items of 1 KB
  half     while clients send half as many requests as the cluster can serve, nine GETs to a SET
  full     while 50 clients send GETs as fast as they can
  writes   nearly all slots of a node with a quarter of the items move to another one, while a client writes to them 60,000
           times a second
  reshard  for comparison: slots move from one redis-server to another, by redis-cli and by CLUSTER MIGRATION

All servers have their default settings."""

import contextlib
import json
import random
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from harness.load import Load, redis_benchmark
from harness.servers import HOST, REDIS, BenchError, Fleet, free_ports, request, tool
from suites.membership import POLL_SECONDS, Cluster, Talk, share

LIMIT_SECONDS = 300
TURN = 20_000  # Number of requests in a turn of the clients.
QUIET_SECONDS = 3  # How long clients are measured before the node joins.
WARM_UP_SECONDS = 1  # Those at a fixed rate also run for this long before.
LOADED_POLL_SECONDS = 0.1  # Between two queries of the status while clients are measured: these take CPU time, too.
WRITES = 60_000  # Number of writes per second into moving slots.
BATCH = 200  # Number of these writes that are sent together.
SLOTS = 16384


def run_tool(*argv):
    """Runs bench-tool to its end, and returns what it prints."""
    done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=LIMIT_SECONDS, check=False)
    if done.returncode:
        raise BenchError(f"bench-tool {argv[1]}: {done.stderr.strip()}")
    return done.stdout


def get(port, items, count):
    """Sends GETs of 50 clients, one at a time each, as fast as possible. Returns redis-benchmark's figures."""
    row, _ = redis_benchmark(port, Load(("GET", "key:__rand_int__"), 1, keys=items), count, LIMIT_SECONDS)
    return row


class Half:
    """Clients that send half as many requests as the cluster can serve. They do not pause between the measurements."""

    NAME = "half load"

    def __init__(self, program, cluster, items):
        port = cluster.front.port
        rate = float(get(port, items, 3 * TURN)["rps"]) / 2
        argv = [program, "paced", f"{HOST}:{port}", "--rate", rate, "--keys", items, "--value-bytes", 32, "--laps", "--sleep"]
        argv = [str(word) for word in (*argv, "--seconds", LIMIT_SECONDS)]
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.began = time.monotonic()
        time.sleep(WARM_UP_SECONDS)
        self.lap()
        # The status is queried while slots move, so the baseline must include that, too.
        cluster.wait(lambda _: time.monotonic() >= self.began + QUIET_SECONDS, "the baseline", LOADED_POLL_SECONDS)
        self.quiet = self.lap()

    def lap(self):
        """Returns the figures since the last call."""
        if self.process.poll() is None:
            print(file=self.process.stdin, flush=True)
        began, self.began = self.began, time.monotonic()
        if not (line := self.process.stdout.readline()):
            raise BenchError("a request has failed")
        found = json.loads(line)
        return {**found, "rate": found["count"] / (self.began - began)}

    def start(self):
        """Begins to measure while slots move."""
        self.lap()

    def end(self):
        """Returns the throughput as a part of that before; p99 before and meanwhile, and the longest wait, in milliseconds."""
        moving = self.lap()
        self.process.kill()
        self.process.wait()
        if moving["misses"]:
            raise BenchError(f"{moving['misses']} keys were missing while slots moved")
        return moving["rate"] / self.quiet["rate"], self.quiet["p99_ms"], moving["p99_ms"], moving["max_ms"]


class Full(threading.Thread):
    """Clients that send as many requests as the cluster can serve."""

    NAME = "full load"

    def __init__(self, _, cluster, items):
        super().__init__(daemon=True)
        port = cluster.front.port
        self.port, self.items, self.moving, self.is_over = port, items, [], False
        self.quiet = [get(port, items, TURN) for _ in range(5 * QUIET_SECONDS)]

    def run(self):
        """Sends requests until the slots have moved."""
        while not self.is_over:
            self.moving.append(get(self.port, self.items, TURN))

    def end(self):
        """Returns the same as [`Half.end`]."""
        self.is_over = True
        self.join()
        if not self.moving:
            raise BenchError("clients were not measured while slots moved")

        def column(name, rows):
            return [float(row[name]) for row in rows]

        rates = [sum(column("rps", rows)) / len(rows) for rows in (self.moving, self.quiet)]
        waits = [max(column("p99_latency_ms", rows)) for rows in (self.moving, self.quiet)]
        return rates[0] / rates[1], waits[1], waits[0], max(column("max_latency_ms", self.moving))


class Writes(threading.Thread):
    """A client that writes at a fixed rate. Each write has another value, so that a lost one is noticed."""

    def __init__(self, port, items):
        super().__init__(daemon=True)
        numbers = random.sample(range(items), min(items, 500 * BATCH))
        self.groups = [[b"key:%012d" % number for number in numbers[at : at + BATCH]] for at in range(0, len(numbers), BATCH)]
        value = b"v" * 32
        # Templates with a placeholder for each value.
        self.requests = [b"".join(request("SET", key, value) for key in keys).replace(value, b"%032d") for keys in self.groups]
        self.written = [0] * len(self.groups)
        self.talk, self.is_over, self.refusal = Talk(port), False, None
        self.done = []  # When each batch was answered, and how long after it was due.

    def run(self):
        """Writes until `end` is called."""
        began = time.monotonic()
        while not self.is_over:
            turn = len(self.done) + 1
            due = began + turn * BATCH / WRITES
            time.sleep(max(0, due - time.monotonic()))
            group = turn % len(self.groups)
            count = len(self.groups[group])
            self.talk.socket.sendall(self.requests[group] % ((turn,) * count))
            replies = self.talk.file.read(count * len(b"+OK\r\n"))
            if replies != count * b"+OK\r\n":
                self.refusal = replies.replace(b"+OK\r\n", b"")
                return
            self.written[group] = turn
            self.done.append((time.monotonic(), time.monotonic() - due))

    def end(self, since, until):
        """Stops writing. Returns the writes per second and the longest wait between these times, and how many were lost."""
        self.is_over = True
        self.join()
        if self.refusal is not None:
            raise BenchError(f"a write was refused: {self.refusal!r}")
        lost = 0
        for keys, turn in zip(self.groups, self.written):
            found = self.talk.ask("MGET", *keys) if turn else []
            lost += sum(value != b"%032d" % turn for value in found)
        self.talk.close()
        waits = [wait for at, wait in self.done if since <= at <= until]
        if not waits:
            raise BenchError("nothing was written while slots moved: try more items")
        return len(waits) * BATCH / (until - since), max(waits), lost


def write(fleet, program, items):
    """Fills a node, and moves nearly all of its slots to another one while a client writes to them. Returns a sentence."""
    cluster = Cluster(fleet, 1, "8gb")
    try:
        port = cluster.front.port
        run_tool(program, "fill", f"{HOST}:{port}", "--count", items, "--value-bytes", 32)
        client = Writes(port, items)
        client.start()
        # Slots are shared out by memory: all but one in a thousand move.
        cluster.memory = "8000gb"
        node = cluster.start()
        known = cluster.wait(lambda overview: len(overview["nodes"]) == 2, "the node to join")
        settled = cluster.wait(lambda overview: share(overview, node) and not overview["status"]["planned"], "slots to move")
        rate, longest, lost = client.end(known, settled)
        moved, seconds = node.dbsize(), settled - known
        rates = f"{rate:,.0f} writes a second into these slots; the longest took {longest * 1000:.0f} ms, and {lost} were lost"
        return f"{moved:,} keys moved in {seconds:.1f} s, with {rates}."
    finally:
        cluster.close()


def join(fleet, program, items, value_bytes, load=None):
    """Fills a cluster and adds a node. Returns a row of the table."""
    cluster = Cluster(fleet, 2, "8gb")
    try:
        port = cluster.front.port
        run_tool(program, "fill", f"{HOST}:{port}", "--count", items, "--value-bytes", value_bytes)
        before = cluster.front.dbsize()
        clients = load and load(program, cluster, items)
        node, began = cluster.start(), time.monotonic()
        # The slots to move are known when the node is in the table.
        known = cluster.wait(lambda overview: len(overview["nodes"]) == 3, "the node to join")
        if clients:
            clients.start()
        settled = cluster.wait(cluster.is_settled, "slots to move", LOADED_POLL_SECONDS if clients else POLL_SECONDS)
        cells = clients.end() if clients else None
        # The previous owners are still removing the keys.
        end = time.monotonic() + 60
        while (after := cluster.front.dbsize()) != before and time.monotonic() < end:
            time.sleep(0.1)
        moved, seconds = node.dbsize(), settled - known
        row = f"{moved:,} of {value_bytes:,} bytes, {load.NAME if load else 'no load'} | {settled - began:.1f} s | {moved / seconds:,.0f} | {before - after:,}"
        return f"| {row} | " + ("{:.0%} | {:.2f} → {:.2f} ms | {:.0f} ms |".format(*cells) if cells else "| | |")
    finally:
        cluster.close()


def is_formed(server):
    """Returns whether a redis-server knows that its cluster serves all slots."""
    asked = [tool("redis-cli"), "-p", str(server.port), "cluster", "info"]
    return "cluster_state:ok" in subprocess.run(asked, capture_output=True, text=True, check=True).stdout


def reshard(fleet, items):
    """Moves slots between redis-servers, in both of their ways. Returns a sentence."""
    servers = []
    for _ in range(3):
        port = free_ports(1)
        options = ["--bind", HOST, "--save", "", "--cluster-enabled", "yes", "--cluster-config-file", f"{port}.conf"]
        options += ["--cluster-port", free_ports(1)]
        servers.append(fleet.run("redis-server", [tool("redis-server"), "--port", port, *options], port))
    cli = [tool("redis-cli"), "--cluster"]
    addresses = [f"{HOST}:{server.port}" for server in servers]

    def run(*words):
        done = subprocess.run([*cli, *words], capture_output=True, text=True, timeout=LIMIT_SECONDS, check=False)
        if done.returncode:
            raise BenchError(f"redis-cli --cluster {words[0]}: {done.stdout[-300:]}{done.stderr[-300:]}")

    run("create", *addresses, "--cluster-yes")
    end = time.monotonic() + 30
    while not all(is_formed(server) for server in servers):
        if time.monotonic() > end:
            raise BenchError("redis-servers formed no cluster in 30 s")
        time.sleep(0.1)
    argv = [tool("redis-benchmark"), "--cluster", "-h", HOST, "-p", str(servers[0].port), "-r", str(items), "-n", str(items)]
    argv += ["-P", "64", "-d", "32", "-t", "set", "-q"]
    subprocess.run(argv, capture_output=True, timeout=LIMIT_SECONDS, check=True)
    ids = []
    for server in servers:
        asked = subprocess.run([tool("redis-cli"), "-p", str(server.port), "cluster", "myid"], capture_output=True, text=True, check=True)
        ids.append(asked.stdout.strip())
    before, began = servers[1].dbsize(), time.monotonic()
    slots = str(SLOTS // 64)
    run("reshard", addresses[0], "--cluster-from", ids[0], "--cluster-to", ids[1], "--cluster-slots", slots, "--cluster-yes", "--cluster-pipeline", "100")
    seconds = time.monotonic() - began
    by_cli = (servers[1].dbsize() - before) / seconds
    # All slots of the third server, which begin here.
    first, moved, began = round(SLOTS * 2 / 3), servers[2].dbsize(), time.monotonic()
    with contextlib.closing(Talk(servers[1].port)) as talk:
        talk.ask("CLUSTER", "MIGRATION", "IMPORT", str(first), str(SLOTS - 1))
        while b"completed" not in (status := talk.ask("CLUSTER", "MIGRATION", "STATUS", "ALL")[0]):
            if time.monotonic() - began > 60:
                raise BenchError(f"CLUSTER MIGRATION has not ended in 60 s: {status}")
            time.sleep(0.01)
    rates = f"{moved / (time.monotonic() - began):,.0f} keys a second with CLUSTER MIGRATION, and {by_cli:,.0f}"
    return f"Without load, and with {moved / (SLOTS - first):,.0f} keys in a slot, {REDIS} moves {rates} with `redis-cli --cluster reshard`."


def main(job):
    """Prints the results of the selected cases."""
    if job.words and not job.words[0].isdecimal():
        raise BenchError(f"{job.words[0]} is not a number of items")
    larder, program = job.larder, job.tool()
    items = int(job.words[0]) if job.words else job.size(200_000, 3_000_000, 10_000_000)
    rows = {"idle": (items, 32), "large": (items // 10, 1000), "half": (items, 32, Half), "full": (items, 32, Full)}
    others = {
        "writes": lambda fleet: write(fleet, program, items // 4),
        "reshard": lambda fleet: reshard(fleet, items),
    }
    chosen = job.words[1:] or [*rows, *others]
    if unknown := set(chosen) - {*rows, *others}:
        raise BenchError(f"there is no case {', '.join(sorted(unknown))}")

    def run(case):
        with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
            print(case(fleet), flush=True)

    if any(name in rows for name in chosen):
        print("| keys that moved | after | keys a second | lost | throughput meanwhile | p99, before → meanwhile | longest wait |")
        print("| --- | ---: | ---: | ---: | ---: | ---: | ---: |")
    for name in (name for name in rows if name in chosen):
        run(lambda fleet, name=name: join(fleet, program, *rows[name]))
    for name in (name for name in others if name in chosen):
        print()
        run(others[name])
