"""Compares Larder and the peers for subscribers, blocked clients and client-side caches.

usage: benchmarks/run --only conversations [PART ...]    parts: publish, delivery, queues, blocked, tracking, others

Measured are a node, and a coordinator with two nodes, whose CPU time and memory are added up. All servers have their
default settings and take turns. The table has figures divided by those of Redis, each the median of three
pairs of turns. Cells with a unit are figures themselves. The part `others` runs only if it is named."""

import statistics
import threading
import time

from harness import load
from harness.load import Load, Side, redis_benchmark
from harness.servers import REDIS, VALKEY, BenchError, exchange, request
from suites.costs import callgrind, count_instructions
from suites.subscribers import CHANNEL, LIMIT_SECONDS, Subscribers, connect, time_messages

FLAGS = ("--maxclients", "15000")
COMPARED = ("node", "coordinator and two nodes", VALKEY)


def start(fleet):
    """Starts the sides of COMPARED, and Redis."""
    peers = [load.alone(fleet.peer(name, flags=FLAGS)) for name in (VALKEY, REDIS)]
    return [load.alone(fleet.node(flags=FLAGS)), load.fixed_list(fleet, FLAGS), *peers]


def rss(side):
    """Returns the resident memory of a side in bytes."""
    return sum(server.rss() for server in side.counted)


def ratios(name, rounds, unit):
    """Returns a row of the table. Each round has the figures of all sides."""
    mine = [statistics.median(found[at] / found[-1] for found in rounds) for at in range(len(COMPARED))]
    theirs = statistics.median(found[-1] for found in rounds)
    return [name, *(f"{ratio:.2f}" for ratio in mine), f"{theirs:,.{0 if theirs >= 100 else 2}f} {unit}".strip()]


class Conversations:
    """The measurements. Each returns rows of the table."""

    def __init__(self, job):
        self.smoke, self.long, self.size, self.rounds = job.smoke, job.long, job.size, job.rounds()
        self.waiting = job.size(200, 5_000, 10_000)
        self.tracked = job.size(10_000, 1_000_000, 1_000_000)

    def publish(self, fleet):
        """Measures the CPU time for a delivered message, with 50 publishers, and 1, 100 and thousands of subscribers."""
        sides = start(fleet)
        for count in (1, 100, self.waiting):
            subscribers = {side.name: Subscribers(side.front.port, count) for side in sides}
            for pipeline in (1, 16):
                requests = min(20_000 * min(pipeline, 8), 480_000 // count)
                requests = self.size(max(80, requests // 50), requests, 3 * requests)
                asked = Load(("PUBLISH", CHANNEL, "xxx"), pipeline, connections=min(50, requests // pipeline))
                rounds = [[deliver(side, asked, requests, subscribers[side.name]) for side in sides] for _ in range(self.rounds)]
                how = f"pipeline {pipeline}" if pipeline > 1 else "no pipelining"
                yield ratios(f"PUBLISH to {count:,}, {how}: CPU for a delivered message", rounds, "µs")
            for readers in subscribers.values():
                readers.close()

    def delivery(self, fleet):
        """Measures the time from a PUBLISH to the arrival at 10 subscribers, at 1,000 messages a second."""
        sides = start(fleet)
        messages = self.size(200, 700, 5000)
        found = [[time_messages(side.front.port, 10, 1000, messages) for side in sides] for _ in range(self.rounds)]
        for percent in (50, 99):
            rounds = [[waits[len(waits) * percent // 100] for waits in row] for row in found]
            yield ratios(f"PUBLISH to 10, 1,000 a second: delivery, p{percent}", rounds, "ms")

    def queues(self, fleet):
        """Measures throughput and CPU time of elements that 50 clients add, and for which 50 or 1,000 clients wait."""
        sides = start(fleet)
        elements = self.size(2_000, 15_000, 50_000)
        for words in (("BRPOP", "queue", "0"), ("BLMOVE", "queue", "{queue}done", "RIGHT", "LEFT", "0"))[: None if self.long else 1]:
            for workers in (50, 1_000):
                # The clients take most of the CPU time, so the servers differ little.
                found = [[pass_on(side, words, workers, elements) for side in sides] for _ in range(self.rounds)]
                for at, (what, unit) in enumerate((("elements a second", ""), ("CPU for an element", "µs"))):
                    rounds = [[figures[at] for figures in row] for row in found]
                    yield ratios(f"{words[0]} by {workers:,}, LPUSH by 50: {what}", rounds, unit)

    def blocked(self, fleet):
        """Measures the memory and the CPU time for thousands of clients that wait for the same keys, or each for its own."""
        for line, what in (
            ("BLPOP nothing:{0} 0", "a list each"),
            ("BLPOP nothing 0", "one list"),
            ("BRPOP nothing:a nothing:b nothing:c nothing:d 0", "four lists"),
            ("XREAD BLOCK 0 STREAMS nothing:{0} $", "a stream each"),
        )[: None if self.long else 1]:
            memory, cpu = [], []
            for side in start(fleet):
                before = rss(side)
                socks = connect(side.front.port, self.waiting, ("PING",), b"+PONG\r\n")
                for number, sock in enumerate(socks):
                    sock.sendall(request(*line.format(number).split()))
                time.sleep(self.size(0.2, 1, 2))
                memory.append(f"{(rss(side) - before) / self.waiting:,.0f} bytes")
                began, used = time.monotonic(), side.cpu()
                time.sleep(self.size(0.2, 1.5, 5))
                cpu.append(f"{(side.cpu() - used) / (time.monotonic() - began) * 100:.1f} %")
                for sock in socks:
                    sock.close()
            name = f"{line.split()[0]} of {self.waiting:,} clients, {what}"
            yield [f"{name}: memory for each", *memory]
            yield [f"{name}: CPU, of a core", *cpu]

    def tracking(self, fleet):
        """Measures the memory for a key that a client tracks, among many."""
        memory = []
        for side in start(fleet):
            self.store(side.front)
            before = rss(side)
            with side.front.conversation() as sock:
                self.track(sock)
                memory.append(f"{(rss(side) - before) / self.tracked:,.0f} bytes")
        yield [f"{self.tracked:,} keys are tracked: memory for each", *memory]

    def others(self, fleet):
        """Counts the instructions of GETs and SETs before and while a client tracks many other keys (with valgrind)."""
        under, more = callgrind(fleet), {}
        for server in (fleet.node(workers=1, under=under), fleet.peer(under=under)):
            load.fill(Side(server.name, server, [], []))
            self.store(server)
            self.count(server)  # Nothing happens for the first time afterwards.
            before = self.count(server)
            with server.conversation() as sock:
                self.track(sock)
                for command, each in self.count(server).items():
                    more.setdefault(command, []).append(f"{(each / before[command] - 1) * 100:+.1f} %")
        for command, (node, redis) in more.items():
            yield [f"{self.tracked:,} other keys are tracked: instructions of a {command}", node, "", "", redis]

    def count(self, server):
        """Returns the instructions of a GET and of a SET."""
        # With fewer requests, the periodic work of a server changes the result by a percent.
        requests = 2_000 if self.smoke else 500_000
        return {
            command: count_instructions(server, Load(("-t", command.lower()), 16), requests) for command in ("SET", "GET")
        }

    def store(self, server):
        """Stores the keys to be tracked."""
        with server.conversation() as sock:
            for keys in self.batches():
                exchange(sock, b"".join(request("SET", key, "x") for key in keys), b"+OK\r\n" * len(keys))

    def track(self, sock):
        """Lets a connection track all these keys."""
        sock.sendall(request("HELLO", "3") + request("PING"))
        for line in sock.makefile("rb"):
            if line == b"+PONG\r\n":
                break
        exchange(sock, request("CONFIG", "SET", "tracking-table-max-keys", "0"), b"+OK\r\n")
        exchange(sock, request("CLIENT", "TRACKING", "ON"), b"+OK\r\n")
        for keys in self.batches():
            exchange(sock, b"".join(request("GET", key) for key in keys), b"$1\r\nx\r\n" * len(keys))

    def batches(self):
        """Returns the names of the keys to be tracked."""
        for first in range(0, self.tracked, 1000):
            yield [f"other:{number:012d}" for number in range(first, first + 1000)]


PARTS = ("publish", "delivery", "queues", "blocked", "tracking", "others")


def deliver(side, asked, requests, subscribers):
    """Publishes, and waits until all messages have arrived. Returns the CPU time for each in microseconds."""
    before = side.cpu()
    redis_benchmark(side.front.port, asked, requests, LIMIT_SECONDS)
    subscribers.wait_for(requests)
    return (side.cpu() - before) / requests / subscribers.count * 1e6


def blocked_clients(server):
    """Returns the number of clients that are blocked at a server."""
    with server.conversation() as sock, sock.makefile("rb") as lines:
        sock.sendall(request("INFO", "clients"))
        return next(int(line.split(b":")[1]) for line in lines if line.startswith(b"blocked_clients:"))


def pass_on(side, words, workers, elements):
    """Adds elements to a queue on which workers are blocked. Returns the elements per second, and the CPU time for each
    in microseconds."""
    failed = []

    def wait_for_all():
        try:
            redis_benchmark(side.front.port, Load(words, 1, connections=workers), elements, LIMIT_SECONDS)
        except BenchError as error:
            failed.append(error)

    thread = threading.Thread(target=wait_for_all)
    thread.start()
    # Elements that are added while the workers connect would pile up, and be popped without blocking.
    while thread.is_alive() and blocked_clients(side.front) < workers:
        time.sleep(0.01)
    before, began = side.cpu(), time.monotonic()
    redis_benchmark(side.front.port, Load(("LPUSH", "queue", "xxx"), 1), elements, LIMIT_SECONDS)
    thread.join()
    if failed:
        raise failed[0]
    return elements / (time.monotonic() - began), (side.cpu() - before) / elements * 1e6


def main(job):
    """Prints the table."""
    if unknown := set(job.words) - set(PARTS):
        raise BenchError(f"there is no part {', '.join(sorted(unknown))}; there are {', '.join(PARTS)}")
    run = Conversations(job)
    print(f"| {REDIS} = 1 | {' | '.join(COMPARED)} | {REDIS} |\n| --- |{' ---: |' * 4}")
    for part in job.words or PARTS[:-1]:
        with job.fleet() as fleet:
            for row in getattr(run, part)(fleet):
                print(f"| {' | '.join(row)} |", flush=True)
