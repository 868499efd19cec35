"""Measures what `appendonly yes` costs, beside the peers with the same settings.

usage: benchmarks/run --only log

A node and the peers take turns. With everysec, the figure is the CPU time of the server per SET at pipeline 16; the log
then loads after a kill, from the page cache. With always, it is the throughput of 50 clients without pipelines. Automatic
rewrites are off. Files are in TMPDIR, whose disk decides the last figure. The table has the medians."""

import statistics
import tempfile
import time

from harness.job import Job
from harness.load import Load, redis_benchmark
from harness.report import number
from harness.servers import NODE, STORES, BenchError, exchange, request

LIMIT_SECONDS = 600


def measure(job: Job, name: str) -> list[float]:
    """Returns the figures of a row."""
    requests = job.size(16_000, 2_000_000, 10_000_000)
    with tempfile.TemporaryDirectory() as folder, job.fleet() as fleet:
        flags = ["--snapshot-dir" if name == NODE else "--dir", folder, "--appendonly", "yes"]
        server = fleet.store(name, flags=[*flags, "--auto-aof-rewrite-percentage", 0])
        before = server.cpu()
        redis_benchmark(server.port, Load(("-t", "set"), 16), requests, LIMIT_SECONDS)
        with server.conversation() as sock:
            exchange(sock, request("SET", "last", "1") + request("WAITAOF", "1", "0", "0"), b"+OK\r\n*2\r\n:1\r\n:0\r\n")
        micros, keys = (server.cpu() - before) / requests * 1e6, server.dbsize()
        server.process.kill()
        server.process.wait()
        server.start(LIMIT_SECONDS, pause=0.01)
        if server.dbsize() != keys:
            raise BenchError(f"{name} loaded {server.dbsize()} of {keys} keys")
        with server.conversation() as sock:
            exchange(sock, request("CONFIG", "SET", "appendfsync", "always"), b"+OK\r\n")
        began = time.monotonic()
        redis_benchmark(server.port, Load(("-t", "set"), 1), requests // 20, LIMIT_SECONDS)
        return [micros, server.start_seconds, requests // 20 / (time.monotonic() - began) / 1000]


def main(job: Job) -> None:
    """Prints the table."""
    if job.words:
        raise BenchError("log takes no words")
    rows: dict[str, list[list[float]]] = {}
    for name in STORES * job.rounds():
        rows.setdefault(name, []).append(measure(job, name))
    print("| | everysec: µs of CPU per SET | load, s | always: 1,000 SET/s |\n| --- |" + " ---: |" * 3)
    for name, turns in rows.items():
        print(f"| {name} | " + " | ".join(number(statistics.median(column)) for column in zip(*turns, strict=True)) + " |")
