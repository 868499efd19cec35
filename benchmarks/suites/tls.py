"""Compares the CPU time per request of a Larder node and the peers, with TLS.

usage: benchmarks/run --only tls

The servers take turns, with the same certificate. Handshakes would dominate a short turn, so they are measured
apart and subtracted."""

import dataclasses
import itertools
import subprocess

from harness import load
from harness.job import Job
from harness.servers import STORES, free_ports, tool


def main(job: Job) -> None:
    """Prints the table."""
    with job.fleet() as fleet:
        cert, key = f"{fleet.folder}/tls.crt", f"{fleet.folder}/tls.key"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench".split()
        subprocess.run([tool("openssl"), *request, "-out", cert, "-keyout", key], check=True, capture_output=True)
        flags = ["--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no", "--tls-port"]
        sides = []
        for name in STORES:
            port = free_ports(1)
            server = fleet.store(name, flags=[*flags, port])
            sides.append(load.Side(name, server, [server], [], tls_port=port))
            load.fill(sides[-1])
        print(load.cpu_head("CPU per request with TLS"))

        def measure(test: str, pipeline: int, requests: int) -> dict[str, list[load.Turn]]:
            asked = load.Load(("--tls", "--cacert", cert, "-t", test), pipeline)
            rounds = [[load.turn(side, asked, requests) for side in sides] for _ in range(job.rounds())]
            return {side.name: [turns[at] for turns in rounds] for at, side in enumerate(sides)}

        handshakes = measure("GET", 1, load.CONNECTIONS)
        for test, (pipeline, usual) in itertools.product(("GET", "SET"), ((1, 32_000), (16, 320_000))):
            requests = job.size(usual // 10, usual, 5 * usual)
            found = measure(test, pipeline, requests)
            for name, turns in found.items():
                share = load.median(handshakes[name]) * load.CONNECTIONS / requests
                found[name] = [dataclasses.replace(turn, cpu_us=turn.cpu_us - share) for turn in turns]
            print(load.cpu_row(f"{test}, {load.depth(pipeline)}", found))
        print(load.cpu_row("a new connection and one GET", handshakes))
