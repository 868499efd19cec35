"""Compares servers that choose their number of workers, which is the default, with servers that have a fixed number.

usage: benchmarks/run --only workers [PART ...]    by default: heavy

  heavy   50 connections send BITCOUNT over values of 1 MB: how soon a second worker is used, what it gains, and how
          soon it is dropped after the load
  matrix  GETs of 1, 50 and 1,000 connections at pipelines of 1, 16 and 64: throughput and CPU time of a node, of a
          coordinator, and of a coordinator with two nodes
  eight   instructions of a request with eight workers in use, beside one, at 50 and 400 connections"""

import os
import re
import statistics
import tempfile
import threading
import time
from pathlib import Path

from harness import load
from harness.load import Load, redis_benchmark
from harness.servers import BenchError, Fleet
from suites.costs import callgrind, count_instructions
from suites.store import Client

ROUNDS = 3
MATRIX_ROUNDS = 5
TURN_SECONDS = 0.6
HEAVY_SECONDS = 1.5
LIMIT_SECONDS = 60
CONNECTIONS = (1, 50, 1000)
LARGE_KEYS = 16


def measure(side, asked, requests):
    """Returns the requests per second, and the CPU time of one in seconds."""
    before = side.cpu()
    row, _ = redis_benchmark(side.front.port, asked, requests, LIMIT_SECONDS)
    return float(row["rps"]), (side.cpu() - before) / requests


def seconds_until(client, workers):
    """Waits until a server uses this number of workers."""
    began = time.monotonic()
    while int(re.search(rb"workers_in_use:(\d+)", client.ask("INFO", "larder"))[1]) != workers:
        if time.monotonic() - began > 10:
            raise BenchError(f"the server does not come to use {workers} workers")
        time.sleep(0.02)
    return time.monotonic() - began


def heavy(make_fleet):
    """Prints what a second worker gains for a load that needs one."""
    asked = Load(("BITCOUNT", "key:__rand_int__"), 1, keys=LARGE_KEYS)
    with make_fleet() as fleet:
        default, single = load.alone(fleet.node()), load.alone(fleet.node(workers=1))
        for side in (default, single):
            with Client(side.front.port) as client:
                for number in range(LARGE_KEYS):
                    client.ask("SET", f"key:{number:012}", b"x" * (1 << 20))
        requests = round(measure(single, asked, 5000)[0] * HEAVY_SECONDS)
        rounds = []
        with Client(default.front.port) as client:
            for _ in range(ROUNDS):
                before = single.cpu()
                row, generator = redis_benchmark(single.front.port, asked, requests, LIMIT_SECONDS)
                rates = [float(row["rps"])]
                cores = (single.cpu() - before + generator) * rates[0] / requests
                clients = threading.Thread(target=lambda: rates.append(measure(default, asked, 3 * requests)[0]))
                clients.start()
                spread = seconds_until(client, 2)
                clients.join()
                rounds.append((spread, rates[1] / rates[0], seconds_until(client, 1), cores))
    spread, ratio, gathered, cores = map(statistics.median, zip(*rounds))
    print(f"A node uses a second worker after {spread:.1f} s, serves {ratio:.2f} times as much, and drops it {gathered:.1f} s after the load.")
    most = len(os.sched_getaffinity(0)) / cores
    print(f"One worker and the clients use {cores:.2f} cores, so this machine allows {most:.2f} times their throughput.")


def compare(sides, asked):
    """Returns a cell of the table. The sides have the default, one worker and two workers."""
    batch = asked.connections * asked.pipeline
    rate, _ = measure(sides[1], asked, max(2 * batch, 4000 * asked.pipeline))
    requests = max(2, round(rate * TURN_SECONDS / batch)) * batch
    rounds = [[measure(side, asked, requests) for side in sides] for _ in range(MATRIX_ROUNDS)]

    def ratios(one, other):
        return [statistics.median(turns[one][at] / turns[other][at] for turns in rounds) for at in (0, 1)]

    # Two workers are better if they serve clearly more, or as much for less CPU time.
    throughput, cpu = ratios(2, 1)
    best = 2 if throughput > 1.1 or (throughput > 1 and cpu < 1) else 1
    return "{:.2f} / {:.2f}".format(*ratios(0, best)) + " *" * (best == 2)


def matrix(make_fleet):
    """Prints a table of the default divided by the better of one and two workers; a star marks two."""
    print("| throughput / CPU | connections |", " | ".join(f"pipeline {pipeline}" for pipeline in load.PIPELINES), "|")
    print("| --- | ---: |" + " ---: |" * len(load.PIPELINES))
    shapes = {
        "node": lambda fleet: load.alone(fleet.node()),
        "coordinator": lambda fleet: load.coordinator(fleet)[0],
        "cluster": load.fixed_list,
    }
    for name, start in shapes.items():
        with make_fleet() as default, make_fleet(1) as one, make_fleet(2) as two:
            sides = [start(fleet) for fleet in (default, one, two)]
            for side in sides:
                side.front.wait_for_backends()
                load.fill(side)
            for connections in CONNECTIONS:
                cells = [compare(sides, Load(("-t", "get"), pipeline, connections)) for pipeline in load.PIPELINES]
                print(f"| {name} | {connections:,} |", " | ".join(cells), "|", flush=True)


def eight(make_fleet):
    """Prints a table of the instructions of a node with one worker, and how many more it takes with eight."""
    columns = [(command, pipeline) for pipeline in (1, 16) for command in load.COMMANDS]
    print("| connections |", " | ".join(f"{command.upper()}, pipeline {pipeline}" for command, pipeline in columns), "|")
    print("| ---: |" + " ---: |" * len(columns))
    with make_fleet() as fleet:
        nodes = [fleet.node(workers=workers, under=callgrind(fleet)) for workers in (1, 8)]
        for node in nodes:
            redis_benchmark(node.port, Load(("-t", "set"), 16, keys=20_000), 200_000, LIMIT_SECONDS)
        for connections in (50, 400):
            cells = []
            for command, pipeline in columns:
                asked = Load(("-t", command), pipeline, connections, keys=20_000)
                one, many = (count_instructions(node, asked, 64_000) for node in nodes)
                cells.append(f"{one:,.0f}, {(many / one - 1) * 100:+.1f} %")
            print(f"| {connections} |", " | ".join(cells), "|", flush=True)


def main(job):
    """Prints the selected parts."""
    parts = {"heavy": heavy, "matrix": matrix, "eight": eight}
    if unknown := set(job.words) - set(parts):
        raise BenchError(f"there is no part {', '.join(sorted(unknown))}; there are {', '.join(parts)}")
    with tempfile.TemporaryDirectory() as folder:
        for name in job.words or ["heavy"]:
            parts[name](lambda workers=0: Fleet(job.larder, Path(folder), workers))
