"""Measures what poll moderation saves and costs: servers with the default `poll-interval-us`, and with 0, in turns.

usage: benchmarks/run --only moderation

The loads, by 50 connections without pipelining:

  full    GETs by redis-benchmark, as fast as possible
  fixed   nine GETs to a SET at random times, at a part of the full rate without moderation

Each figure is the median of the turns. The CPU time of a coordinator includes its two nodes."""

import json
import statistics
import subprocess
import tempfile
from pathlib import Path

from harness import load
from harness.load import Load, Side, redis_benchmark
from harness.servers import HOST, BenchError, Fleet

FULL_ROUNDS, FULL_REQUESTS = 13, 50_000
FIXED_ROUNDS, FIXED_SECONDS = 7, 1
PERCENTS = (25, 50, 75)
SETTINGS = ((), ("--poll-interval-us", "0"))


def node(fleet, flags):
    """Starts a node."""
    server = fleet.node(f"larder node {len(flags)}", flags=flags)
    return Side(server.name, server, [server], [])


def cluster(fleet, flags):
    """Starts a coordinator and two nodes."""
    nodes = [fleet.node(f"larder node {len(flags)} {number}", flags=flags) for number in (1, 2)]
    front = fleet.coordinator(nodes, f"larder coordinator {len(flags)}", flags=flags)
    front.wait_for_backends()
    return Side(front.name, front, [front, *nodes], [])


def full(side):
    """Returns the requests per second, the CPU time of each, p50 and p99. Times are in microseconds."""
    before = side.cpu()
    row, _ = redis_benchmark(side.front.port, Load(("-t", "get"), 1), FULL_REQUESTS, 60)
    waits = (float(row[f"{name}_latency_ms"]) * 1000 for name in ("p50", "p99"))
    return float(row["rps"]), (side.cpu() - before) / FULL_REQUESTS * 1e6, *waits


def fixed(side, program, rate):
    """Returns the same for a fixed rate."""
    argv = [program, "paced", f"{HOST}:{side.front.port}", "--rate", rate, "--seconds", FIXED_SECONDS]
    before, commands = side.cpu(), executed(side)
    done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=60, check=False)
    if done.returncode:
        raise BenchError(f"bench-tool paced: {done.stderr.strip()}")
    cpu, found = side.cpu() - before, json.loads(done.stdout)
    return rate, cpu / (executed(side) - commands) * 1e6, found["p50_ms"] * 1000, found["p99_ms"] * 1000


def executed(side):
    """Returns the number of requests so far. The tool sends some before it measures."""
    with side.front.conversation() as sock:
        sock.sendall(b"INFO stats\r\n")
        lines = sock.makefile("rb")
        return next(int(line.split(b":")[1]) for line in lines if line.startswith(b"total_commands_processed:"))


def row(name, sides, rounds, measure):
    """Prints a row of the table. Returns the requests per second without moderation."""
    turns = [[measure(side) for side in sides] for _ in range(rounds)]
    on, off = ([statistics.median(column) for column in zip(*some)] for some in zip(*turns))
    cells = [f"{one:,.{digits}f} ({other:,.{digits}f})" for one, other, digits in zip(on, off, (0, 1, 0, 0))]
    print(f"| {name} | {' | '.join(cells)} |", flush=True)
    return off[0]


def main(job):
    """Prints the table."""
    larder, program = job.larder, job.tool()
    print("| default (`poll-interval-us 0`) | requests a second | CPU a request, µs | p50, µs | p99, µs |")
    print(f"| --- |{' ---: |' * 4}")
    for name, start in (("a node", node), ("a coordinator and two nodes", cluster)):
        with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
            sides = [start(fleet, flags) for flags in SETTINGS]
            for side in sides:
                load.fill(side)
            peak = row(f"{name}, full load", sides, FULL_ROUNDS, full)
            for percent in PERCENTS:
                rate = round(peak * percent / 100)
                row(f"{name}, {percent} %", sides, FIXED_ROUNDS, lambda side, rate=rate: fixed(side, program, rate))
