"""Costs of a request and of a connection: latency at a fixed rate, instructions per request, memory of idle
connections."""

import contextlib
import json
import re
import socket
import statistics
import subprocess
import time

from harness import load
from harness.job import Result
from harness.load import Load, redis_benchmark
from harness.report import number, paragraphs, table
from harness.servers import HOST, BenchError, exchange, request, tool
from suites import speed

PERCENTILES = {"p50_ms": "p50", "p99_ms": "p99", "p999_ms": "p99.9"}


def pace(job, side, rate):
    """Runs once at a fixed rate."""
    argv = [job.tool(), "paced", f"{HOST}:{side.port}", "--rate", rate, "--seconds", job.seconds(1)]
    done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=60 + job.seconds(1))
    if done.returncode != 0:
        raise BenchError(f"{side.name} at {rate:,.0f} requests a second: {done.stderr.strip()}")
    return json.loads(done.stdout)


def paced(job):
    """Returns the table of latencies at half of the peak rate of the slowest side."""
    with job.fleet() as fleet, speed.servers(fleet, ("server", "node", "three")) as sides:
        for side in sides:
            load.fill(side)
        rate = min(load.turn(side, Load(("-t", "get"), 1), job.size(2_000, 30_000, 100_000)).rps for side in sides) / 2
        rounds = [[pace(job, side, rate) for side in sides] for _ in range(job.rounds())]
    rows = [
        [side.name, *(f"{statistics.median(turn[what] for turn in turns) * 1000:,.0f}" for what in PERCENTILES)]
        for side, turns in zip(sides, zip(*rounds))
    ]
    return table([f"µs, at {rate:,.0f} requests a second", *PERCENTILES.values()], rows)


def connections(job):
    """Returns the table of the resident memory that idle connections need."""
    count, found = job.size(200, 5000, 5000), {}
    with job.fleet() as fleet:
        for side in (*load.stores(fleet), *load.coordinator(fleet)):
            before = side.front.rss()
            with contextlib.ExitStack() as stack:
                for _ in range(count):
                    sock = stack.enter_context(socket.create_connection((HOST, side.port), timeout=10))
                    exchange(sock, request("GET", "no-such-key"), b"$-1\r\n")
                time.sleep(0.1 if job.smoke else 1)
                found[side.name] = number((side.front.rss() - before) / count / 1024)
    return table([f"{count:,} idle connections", *found], [["KiB each", *found.values()]])


def instructions(job):
    """Returns the table of the instructions of a node by its workers, and of a coordinator by its nodes."""
    loads = {f"{it.upper()}, {load.depth(n)}": Load(("-t", it), n, keys=20_000) for n in (1, 16) for it in load.COMMANDS}

    def count(server):
        server.wait_for_backends()
        load.fill(load.alone(server), 20_000)
        return [f"{count_instructions(server, asked, 2_400 if job.smoke else 48_000):,.0f}" for asked in loads.values()]

    rows = []
    for workers in (1,) if job.smoke else (1, 2, 8):
        with job.fleet() as fleet:
            rows.append([f"node, workers: {workers}", *count(fleet.node(workers=workers, under=callgrind(fleet)))])
    for nodes in (1,) if job.smoke else (1, 2, 16):
        with job.fleet() as fleet:
            coordinator = fleet.coordinator([fleet.node() for _ in range(nodes)], under=callgrind(fleet))
            rows.append([f"coordinator, nodes: {nodes}", *count(coordinator)])
    return paragraphs("## Instructions", table(["per request, outside system calls (callgrind)", *loads], rows))


def callgrind(fleet):
    """Returns the command with which to run a server whose instructions are counted. Counting is off at first."""
    out = fleet.folder / "callgrind.out.%p"
    return [tool("valgrind"), "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={out}"]


def count_instructions(server, asked, requests):
    """Returns the number of instructions per request, for a server that runs under callgrind."""
    return instructions_during([server], lambda: redis_benchmark(server.port, asked, requests, 300)) / requests


def instructions_during(servers, work):
    """Returns the instructions of servers under callgrind while a function runs."""
    control(servers, "--instr=on")
    control(servers, "--zero")
    work()
    control(servers, "--dump")
    control(servers, "--instr=off")
    return sum(map(dumped, servers))


def dumped(server):
    """Returns the instructions in a server's last dump."""
    newest = max(server.log.parent.glob(f"callgrind.out.{server.process.pid}.*"), key=dump_number)
    total = re.search(r"^(?:totals|summary): (\d+)", newest.read_text(), re.MULTILINE)
    if not total or int(total[1]) == 0:
        raise BenchError(f"callgrind counted nothing of {server.name}: {newest.name}")
    return int(total[1])


def control(servers, option):
    """Sends a command to callgrind."""
    argv = [tool("callgrind_control"), option, *(str(server.process.pid) for server in servers)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60)
    if done.returncode != 0:
        raise BenchError(f"callgrind_control {option}: {done.stdout} {done.stderr}")


def dump_number(path):
    """Returns the number of a process's dump."""
    return int(path.suffix[1:])


def main(job):
    """Measures. A run of the usual length has no time to count instructions."""
    return Result({"paced": paced(job), "connections": connections(job)}, instructions(job) if job.long or job.smoke else "")
