"""Latency of GETs while others write other keys, with delays and packet loss between three machines.

usage: benchmarks/run --only network [1ms] [5ms] [loss]

The machines are network namespaces: this needs root, `ip` and /dev/net/tun. Each runs `larder server --replicas 1`.
The clients are on the first, Redis is on the second, and its replica on the third."""

import asyncio
import contextlib
import random
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from harness.job import Job
from harness.machines import HOSTS
from harness.relay import DistantMachines
from harness.servers import SOCKET_SECONDS, BenchError, exchange, request, tool

from suites import mixes, rolling
from suites.standbys import ask, connect, until

REDIS_PORT, KEYS, VALUE = 7000, 1000, b"x" * 64
CONNECTIONS, READS_A_SECOND, SLOW_MS = 50, 200, 50
PRIMARY, REPLICA = (f"{host}:{REDIS_PORT}" for host in HOSTS[1:])
SIDES = {mixes.SHAPES["three"]: rolling.ADDRESSES[0], mixes.WAITING: PRIMARY}


@dataclass(frozen=True)
class Case:
    """A network, and its load."""

    name: str
    delay: float
    loss: float
    writes_a_second: int
    seconds: float  # Of a turn.


CASES = {
    "1ms": Case("1 ms", 0.001, 0, 1000, 1),
    "5ms": Case("5 ms", 0.005, 0, 1000, 1),
    "loss": Case("1 ms, 1 % loss", 0.001, 0.01, 100, 4),
}


@dataclass
class Waits:
    """Latencies in milliseconds."""

    quiet: list[float] = field(default_factory=list)  # Of GETs while nobody writes.
    reads: list[float] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)

    def cells(self) -> str:
        """Returns the figures of a row."""
        slow = [f"{100 * sum(wait > SLOW_MS for wait in waits) / len(waits):.1f} %" for waits in (self.quiet, self.reads)]
        return " | ".join([f"{median(self.quiet):.1f}", f"{median(self.reads):.1f}", *slow, f"{median(self.writes):.1f}"])


class Pool:
    """Connections with one request at a time each."""

    def __init__(self, requests: list[bytes], reply: bytes) -> None:
        self.requests, self.reply = requests, reply
        self.idle: asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = asyncio.Queue()

    async def open(self, stack: contextlib.ExitStack, address: str) -> "Pool":
        """Connects until `stack` ends."""
        for _ in range(CONNECTIONS):
            reader, writer = await asyncio.open_connection(*address.split(":"))
            stack.callback(writer.close)
            self.idle.put_nowait((reader, writer))
        return self

    async def time_one(self) -> float:
        """Times a request, including the wait for a connection."""
        began = time.monotonic()
        async with asyncio.timeout(SOCKET_SECONDS):
            reader, writer = await self.idle.get()
            writer.write(random.choice(self.requests))
            for expected in self.reply.splitlines(keepends=True):
                if (line := await reader.readline()) != expected:
                    raise BenchError(f"unexpected reply: {line!r}")
        self.idle.put_nowait((reader, writer))
        return (time.monotonic() - began) * 1000

    async def send(self, rate: int, seconds: float) -> list[float]:
        """Times requests that begin at random times, even while earlier ones wait."""
        began, tasks = time.monotonic(), []
        for due in sorted(random.uniform(0, seconds) for _ in range(max(1, round(rate * seconds)))):
            await asyncio.sleep(began + due - time.monotonic())
            tasks.append(asyncio.create_task(self.time_one()))
        return await asyncio.gather(*tasks)


async def turn(machines: DistantMachines, side: str, case: Case, seconds: float, waits: Waits) -> None:
    """Reads alone, and then beside writers."""
    wait, waited = (request("WAIT", "1", "0"), b":1\r\n") if side == mixes.WAITING else (b"", b"")
    gets = [request("GET", f"read:{key}") for key in range(KEYS)]
    sets = [request("SET", f"written:{key}", VALUE) + wait for key in range(KEYS)]
    with contextlib.ExitStack() as stack:
        readers = await Pool(gets, b"$%d\r\n%b\r\n" % (len(VALUE), VALUE)).open(stack, SIDES[side])
        writers = await Pool(sets, b"+OK\r\n" + waited).open(stack, SIDES[side])
        machines.set_network(case.delay, case.loss)
        waits.quiet += await readers.send(READS_A_SECOND, seconds)
        reads, writes = await asyncio.gather(readers.send(READS_A_SECOND, seconds), writers.send(case.writes_a_second, seconds))
        machines.set_network(0, 0)
    waits.reads += reads
    waits.writes += writes


def start_both(larder: Path, machines: DistantMachines, *flags: str) -> None:
    """Starts three servers, and Redis with a replica. All get the flags."""
    redis = [tool("redis-server"), "--port", REDIS_PORT, "--protected-mode", "no", "--save", "", "--repl-diskless-sync-delay", 0]
    machines.start(1, REDIS_PORT, *redis, *flags)
    machines.start(2, REDIS_PORT, *redis, *flags, "--replicaof", HOSTS[1], REDIS_PORT)
    rolling.start(larder, machines, "--maxmemory", "100mb", "--save", "", *flags)
    until("the replica", lambda: "state=online" in ask(PRIMARY, "INFO replication"))


def start(larder: Path, machines: DistantMachines) -> None:
    """Starts and fills both sides."""
    start_both(larder, machines)
    for address in SIDES.values():
        with connect(address, SOCKET_SECONDS) as sock:
            exchange(sock, b"".join(request("SET", f"read:{key}", VALUE) for key in range(KEYS)), b"+OK\r\n" * KEYS)


def main(job: Job) -> None:
    """Prints the table."""
    if set(job.words) - set(CASES):
        raise BenchError(f"the cases are {', '.join(CASES)}")
    print(f"\n| each way | servers | median GET, ms | beside writes | GETs over {SLOW_MS} ms | beside writes | median SET, ms |")
    print("| --- | --- |" + " ---: |" * 5)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        machines = DistantMachines(stack, Path(folder))
        stack.enter_context(machines.on(0))
        start(job.larder, machines)
        for case in (CASES[word] for word in mixes.chosen(job, CASES)):
            found = {side: Waits() for side in SIDES}
            for _ in range(job.rounds()):
                rolling.wait_in_sync()
                for side, waits in found.items():
                    asyncio.run(turn(machines, side, case, job.seconds(case.seconds), waits))
            for side, waits in found.items():
                print(f"| {case.name} | {side} | {waits.cells()} |")
