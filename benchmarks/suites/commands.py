"""CPU of every command, at three sizes, on one server and on three, beside Redis. The worst ratios come first.

usage: benchmarks/run --only commands [WORD ...]    only the rows of commands.txt that contain one of the words
       benchmarks/run --only commands others        only the rows of command_others.py

The method is in docs/performance/commands.md."""

import contextlib
import math
import shlex
import socket
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import load, shapes
from harness.job import Job, Result, say
from harness.load import Side
from harness.report import number, paragraphs, table
from harness.servers import HOST, BenchError, request

from suites import command_data, command_others
from suites.command_data import ERROR, Size, drain

ROWS = Path(__file__).with_suffix(".txt")
# Stands for opening a connection, a PING, and closing it.
CONNECT = "connect"
# A pipeline repeats a row so often, or as often as fits into this time.
PIPELINE_MAX, PIPELINE_SECONDS = 100, 0.02
# The word that selects the rows of command_others.py.
OTHERS = "others"
WORST = 10
# A quicker request is never listed among the worst of the manual.
LISTED_US_MIN = 20


@dataclass(frozen=True)
class Cost:
    """The CPU time of a row at Larder and at Redis, in microseconds. `None` stands for an error reply."""

    ours: float | None
    theirs: float | None

    def ratio(self) -> float | None:
        """Returns Larder's time as a multiple of that of Redis."""
        return self.ours / self.theirs if self.ours and self.theirs else None

    def cells(self) -> list[str]:
        """Returns the ratio and Larder's time, for a table."""
        ratio = self.ratio()
        return [number(ratio) if ratio else "", number(self.ours) if self.ours else "error"]


@dataclass(frozen=True)
class Measured:
    """A row at one size."""

    row: str
    size: str
    costs: tuple[Cost, Cost]  # On one server, and on three.

    def names(self) -> list[str]:
        """Returns the cells that identify the row."""
        return [f"`{self.row if len(self.row) <= 90 else self.row[:89] + '…'}`", self.size]


class Client:
    """Has a connection to each server of a side that takes writes, and uses them in turns."""

    def __init__(self, side: Side, stack: contextlib.ExitStack) -> None:
        self.side, self.has_replica = side, len(side.counted) == 2
        self.servers = [side.front] if self.has_replica else side.counted
        self.socks = [stack.enter_context(server.conversation()) for server in self.servers]
        self.listener = stack.enter_context(side.front.conversation())
        for sock in self.socks:
            sock.settimeout(60)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def fill(self, size: Size | None) -> None:
        """Replaces all keys and subscriptions by those for the rows of a size. Redis may lack the commands of modules."""
        for requests in command_data.requests(size):
            error = ERROR.search(drain(self.socks[0], requests))
            if error and not error[1].startswith(b"ERR unknown command"):
                raise BenchError(f"{self.side.name}: {error[1].decode()}")
        if size:
            patterns = request("PSUBSCRIBE", *command_data.patterns(size))
            self.listener.sendall(request("HELLO", "3") + request("PUNSUBSCRIBE") + patterns)
            drain(self.listener, b"")

    def encode(self, row: str, size: Size | None) -> bytes:
        """Returns the requests of a row."""

        def word(text: str) -> str | bytes:
            if not text.startswith("DUMP:"):
                return command_data.word(text, size)
            dump = drain(self.socks[0], request("DUMP", command_data.word(text.removeprefix("DUMP:"), size)))
            return dump.partition(b"\r\n")[2][:-2]

        return b"".join(request(*map(word, command_data.spread(shlex.split(line), size))) for line in row.split("; "))

    def send(self, at: int, requests: bytes | None, count: int) -> bytes:
        """Sends a pipeline to a server. Without requests, connects to the server instead."""
        if requests is not None:
            return drain(self.socks[at], requests * count)
        for _ in range(count):
            with socket.create_connection((HOST, self.servers[at].port), timeout=10) as sock:
                drain(sock, b"")
        return b""

    def cpu(self) -> float:
        """Returns the CPU time so far, after a replica has applied all writes."""
        if self.has_replica:
            drain(self.socks[0], request("WAIT", "1", "0"))
        return float(self.side.cpu())

    def turns(self, row: str, size: Size | None, seconds: float) -> Iterator[float]:
        """Yields the microseconds of CPU that a row takes in a turn. Yields nothing if a reply is an error."""
        requests, places = None if row == CONNECT else self.encode(row, size), range(len(self.socks))
        # Also gives the standbys their read leases.
        for at in places:
            if error := ERROR.search(self.send(at, requests, 1)):
                if not error[1].startswith(b"ERR unknown command"):
                    say(f"{self.side.name}: {row}: {error[1].decode(errors='replace')}")
                return
        count = 1
        for _ in range(3):
            began = time.monotonic()
            self.send(0, requests, count)
            took = time.monotonic() - began
            count = max(count, min(int(count * PIPELINE_SECONDS / took), PIPELINE_MAX))
            if count == PIPELINE_MAX or took > 2 * PIPELINE_SECONDS:
                break
        while True:
            before, end, sent = self.cpu(), time.monotonic() + seconds, 0
            while not sent or time.monotonic() < end:
                for at in places:
                    self.send(at, requests, count)
                    sent += count
            yield (self.cpu() - before) / sent * 1e6


def measure(job: Job, clients: Sequence[Client], row: str, size: Size | None) -> Measured:
    """Measures a row at Larder and Redis alone, and then at Larder and Redis with copies."""
    turns = [client.turns(row, size, job.seconds(0.01)) for client in clients]
    rounds = [[next(it, None) for it in turns] for _ in range(job.rounds())]
    # A busy machine only adds time, so the best turn counts.
    us = [None if None in side else min(side) for side in zip(*rounds, strict=True)]
    if us[0] is None or us[2] is None:
        job.failed.append(row)
    return Measured(row, size.name if size else "", (Cost(us[0], us[1]), Cost(us[2], us[3])))


def report(measured: Sequence[Measured], others: Sequence[command_others.Row]) -> Result:
    """Returns the means and the worst rows for the manual, and all rows for the report."""
    means, worst = [], []
    for at, shape in enumerate(("one server", "three servers")):
        ratios = [ratio for it in measured if (ratio := it.costs[at].ratio())] or [math.nan]
        counts = (len(ratios), sum(it < 1 for it in ratios), sum(it > 2 for it in ratios), sum(it > 10 for it in ratios))
        means.append([shape, f"{statistics.geometric_mean(ratios):.2f}", *map(str, counts)])
        listed = [it for it in measured if (it.costs[at].ours or 0) >= LISTED_US_MIN]
        listed.sort(key=lambda it: -(it.costs[at].ratio() or 0))
        rows = [[*it.names(), *it.costs[at].cells()] for it in listed[:WORST]]
        worst.append(table([f"the worst on {shape}", "size", None, "Redis = 1", "µs"], rows))
    head = ["CPU, Redis = 1", "geometric mean", "rows", "below 1", "above 2", "above 10"]
    ordered = sorted(measured, key=lambda it: -max(cost.ratio() or 0 for cost in it.costs))
    rows = [[*it.names(), *it.costs[0].cells(), *it.costs[1].cells()] for it in ordered]
    details = table(["row", "size", None, "one server", "µs", "three servers", "µs"], rows)
    rest = table(["other work on one server", "Redis = 1", "µs"], [[name, *Cost(ours, theirs).cells()] for name, ours, theirs in others])
    return Result({"commands": paragraphs(table(head, means), *worst), "other_work": rest}, paragraphs("## All rows", details))


def main(job: Job) -> Result:
    """Measures the rows without a size first, and then the others at each size."""
    if job.words == [OTHERS]:
        return report([], command_others.measure(job))
    rows = [line for line in ROWS.read_text().splitlines() if line and not line.startswith(("#", "- "))]
    rows = [row for row in rows if not job.words or any(word in row for word in job.words)]
    if not rows:
        raise BenchError(f"no row of {ROWS.name} contains {job.words[0]}")
    measured = []
    with job.fleet() as fleet, contextlib.ExitStack() as stack:
        sides = [load.alone(fleet.server()), load.alone(fleet.peer())]
        sides += [shapes.three_servers(fleet, "three servers"), shapes.with_replica(fleet, "Redis with a replica")]
        clients = [Client(side, stack) for side in sides]
        for size in (None, *command_data.SIZES[: job.size(1, 3, 3)]):
            chosen = [row for row in rows if command_data.has_size(row) == bool(size)]
            for client in clients if chosen else ():
                client.fill(size)
            for at, row in enumerate(chosen):
                if at % 50 == 0:
                    say(f"{size.name if size else 'no size'}: row {at + 1} of {len(chosen)}")
                measured.append(measure(job, clients, row, size))
    return report(measured, [] if job.words else command_others.measure(job))
