#!/usr/bin/env python3
"""Compares servers that choose their number of workers, which is the default, with servers that have one.

usage: benchmarks/workers.py LARDER [PART ...]

  heavy   50 connections send BITCOUNT over values of 1 MB: how soon a second worker is used, what it gains, and how
          soon it is dropped after the load
  matrix  GETs of 1, 50 and 1,000 connections at pipelines of 1, 16 and 64: throughput and CPU time of a node, of a
          coordinator, and of a coordinator with two nodes"""

import re
import resource
import statistics
import sys
import tempfile
import threading
import time
from pathlib import Path

import load
from load import Load, redis_benchmark
from servers import BenchError, Fleet
from store import Client

ROUNDS = 3
TURN_SECONDS = 1
HEAVY_SECONDS = 4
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
        default, _, single = load.node(fleet, with_single=True)
        for side in (default, single):
            with Client(side.front.port) as client:
                for number in range(LARGE_KEYS):
                    client.ask("SET", f"key:{number:012}", b"x" * (1 << 20))
        requests = round(measure(single, asked, 5000)[0] * HEAVY_SECONDS)
        rounds = []
        with Client(default.front.port) as client:
            for _ in range(ROUNDS):
                rates = [measure(single, asked, requests)[0]]
                clients = threading.Thread(target=lambda: rates.append(measure(default, asked, 2 * requests)[0]))
                clients.start()
                spread = seconds_until(client, 2)
                clients.join()
                rounds.append((spread, rates[1] / rates[0], seconds_until(client, 1)))
    spread, ratio, gathered = map(statistics.median, zip(*rounds))
    print(f"BITCOUNT: a second worker after {spread:.1f} s, {ratio:.2f} times the throughput; dropped {gathered:.1f} s after the load.")


def compare(default, single, asked):
    """Returns the throughput and the CPU time of a request with default settings, divided by those with one worker."""
    batch = asked.connections * asked.pipeline
    rate, _ = measure(single, asked, max(2 * batch, 4000 * asked.pipeline))
    requests = max(2, round(rate * TURN_SECONDS / batch)) * batch
    rounds = [[measure(side, asked, requests) for side in (default, single)] for _ in range(ROUNDS)]
    return [statistics.median(ours[at] / theirs[at] for ours, theirs in rounds) for at in (0, 1)]


def matrix(make_fleet):
    """Prints a table of the default divided by one worker."""
    print("| throughput / CPU | connections |", " | ".join(f"pipeline {pipeline}" for pipeline in load.PIPELINES), "|")
    print("| --- | ---: |" + " ---: |" * len(load.PIPELINES))
    for name, start in load.COMPARISONS.items():
        with make_fleet() as fleet:
            default, _, single = start(fleet, with_single=True)
            for side in (default, single):
                side.front.wait_for_backends()
                load.fill(side)
            for connections in CONNECTIONS:
                loads = [Load(("-t", "get"), pipeline, connections) for pipeline in load.PIPELINES]
                cells = ["{:.2f} / {:.2f}".format(*compare(default, single, asked)) for asked in loads]
                print(f"| {name} | {connections:,} |", " | ".join(cells), "|", flush=True)


def main():
    """Prints the selected parts."""
    parts = {"heavy": heavy, "matrix": matrix}
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(parts):
        sys.exit(__doc__)
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as folder:
        for name in sys.argv[2:] or parts:
            parts[name](lambda: Fleet(Path(sys.argv[1]).resolve(), Path(folder), 0))


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(f"workers: {error}")
