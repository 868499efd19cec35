"""Compares the CPU time per request of a Larder node and redis-server, with and without TLS.

usage: benchmarks/run --only tls

The servers take turns, with the same certificate. Each figure is the median of five turns, handshakes included."""

import itertools
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from harness.load import Load, redis_benchmark
from harness.servers import Fleet, Server, free_ports, tool

ROUNDS = 5
REQUESTS = {1: 200_000, 16: 1_600_000}  # In one turn, by pipeline.


def micros(server: Server, port: int, load: Load) -> float:
    """Returns the CPU time per request of one turn, in microseconds."""
    before, requests = server.cpu(), REQUESTS[load.pipeline]
    redis_benchmark(port, load, requests, 120)
    return (server.cpu() - before) / requests * 1e6


def main(job: Any) -> None:
    """Prints the table."""
    with tempfile.TemporaryDirectory() as folder, Fleet(job.larder, Path(folder), 0) as fleet:
        cert, key = f"{folder}/tls.crt", f"{folder}/tls.key"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench".split()
        subprocess.run([tool("openssl"), *request, "-out", cert, "-keyout", key], check=True, capture_output=True)
        flags = ["--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no", "--tls-port"]
        first = free_ports(2)
        sides = [(fleet.node(flags=[*flags, first]), first), (fleet.redis(flags=[*flags, first + 1]), first + 1)]
        print("\n| µs per request | Larder | redis-server | ratio |\n| --- | ---: | ---: | ---: |")
        for test, pipeline, has_tls in itertools.product(("SET", "GET"), REQUESTS, (False, True)):
            options = ["--tls", "--cacert", cert] if has_tls else []
            load = Load((*options, "-t", test), pipeline)
            turns = [[micros(it, port if has_tls else it.port, load) for it, port in sides] for _ in range(ROUNDS)]
            ours, theirs = (statistics.median(side) for side in zip(*turns, strict=True))
            name = f"{test}, pipeline {pipeline}, {'TLS' if has_tls else 'plain'}"
            print(f"| {name} | {ours:.2f} | {theirs:.2f} | {ours / theirs:.2f} |", flush=True)
