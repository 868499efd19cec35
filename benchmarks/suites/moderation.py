"""Measures what poll moderation saves and costs: servers with the default `poll-interval-us`, and with 0, in turns.

usage: benchmarks/run --only moderation

The loads, by 50 connections without pipelining:

  full    GETs by redis-benchmark, as fast as possible
  fixed   nine GETs to a SET at random times, at a part of the full rate without moderation

Each figure is the median of the turns. The CPU time of a coordinator includes its two nodes."""

import statistics

from harness import load
from harness.load import Load
from suites.costs import pace

SETTINGS = ((), ("--poll-interval-us", "0"))


def node(fleet, flags):
    """Starts a node."""
    return load.alone(fleet.node(flags=flags))


def full(job, side):
    """Returns the requests per second, the CPU time of each, p50 and p99. Times are in microseconds."""
    turn = load.turn(side, Load(("-t", "get"), 1), job.size(2_000, 40_000, 150_000))
    return turn.rps, turn.cpu_us, turn.p50_us, turn.p99_us


def fixed(job, side, rate):
    """Returns the same for a fixed rate."""
    before, commands = side.cpu(), executed(side)
    found = pace(job, side, rate)
    return rate, (side.cpu() - before) / (executed(side) - commands) * 1e6, found["p50_ms"] * 1000, found["p99_ms"] * 1000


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
    print("| default (`poll-interval-us 0`) | requests a second | CPU a request, µs | p50, µs | p99, µs |")
    print(f"| --- |{' ---: |' * 4}")
    for name, start in (("a node", node), ("a coordinator and two nodes", load.fixed_list)):
        with job.fleet() as fleet:
            sides = [start(fleet, flags) for flags in SETTINGS]
            for side in sides:
                load.fill(side)
            peak = row(f"{name}, full load", sides, job.rounds(), lambda side: full(job, side))
            for percent in (25, 50, 75) if job.long else (75,):
                rate = round(peak * percent / 100)
                row(f"{name}, {percent} %", sides, job.rounds(), lambda side, rate=rate: fixed(job, side, rate))
