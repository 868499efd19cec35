"""Measures what transactions across nodes cost, through `larder up` with three nodes.

usage: benchmarks/run --only transactions [exec] [bullmq]

  exec    50 clients each repeat MULTI, two SETs of their own keys on two nodes, and EXEC; beside `atomicity node`
  bullmq  one process adds and completes empty jobs, 50 at a time, without and with `--colocate bull:`; beside the
          peers. Needs node and npm.

The servers take turns. Each figure is the median of three turns, after one to warm up."""

import contextlib
import json
import select
import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from harness.job import Job
from harness.servers import HOST, PEERS, ROOT, SOCKET_SECONDS, BenchError, Server, exchange, request, tool

PACKAGES = ROOT / "target" / "benchmarks-bullmq"
CLIENTS = 50
REPLY = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n"

# Loads a server for about some seconds. Returns how much was done, and in how many seconds.
Turn = Callable[[Server, float], tuple[int, float]]


def output(*argv: object, cwd: Path = ROOT) -> str:
    """Returns what a program prints."""
    done = subprocess.run([str(word) for word in argv], cwd=cwd, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode:
        raise BenchError(f"{argv[0]} failed: {done.stderr[-600:]}")
    return done.stdout


def transactions_for(server: Server) -> list[bytes]:
    """Returns the request of each client. No two keys share a slot."""
    with server.conversation() as sock:
        exchange(sock, request("MSET", *(word for n in range(6 * CLIENTS) for word in (f"k{n}", "0"))), b"+OK\r\n")
    # The nodes listen on the ports after that of the coordinator.
    keys = [output(tool("redis-cli"), "-h", HOST, "-p", server.port + node, "KEYS", "*").split() for node in (1, 2)]
    writes = (b"".join(request("SET", own[client], "1") for own in keys) for client in range(CLIENTS))
    return [request("MULTI") + both + request("EXEC") for both in writes]


def run_transactions(server: Server, seconds: float) -> tuple[int, float]:
    """Keeps one transaction of each client in flight."""
    with contextlib.ExitStack() as stack, select.epoll() as poll:
        clients: dict[int, tuple[socket.socket, bytes, bytearray]] = {}
        for asked in transactions_for(server):
            sock = stack.enter_context(server.conversation())
            sock.setblocking(False)
            poll.register(sock, select.EPOLLIN)
            clients[sock.fileno()] = (sock, asked, bytearray())
            sock.sendall(asked)
        count, began = 0, time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            if not (ready := poll.poll(SOCKET_SECONDS)):
                raise BenchError(f"{server.name} does not reply to EXEC")
            for number, _ in ready:
                sock, asked, got = clients[number]
                got += (more := sock.recv(512))
                if got == REPLY:
                    got.clear()
                    sock.sendall(asked)
                    count += 1
                elif not more or not REPLY.startswith(got):
                    raise BenchError(f"{server.name} replied {bytes(got)!r} to a transaction")
        return count, elapsed


def install_bullmq() -> str:
    """Installs the version that the tests use, and returns it."""
    versions = json.loads((ROOT / "tests/applications/package.json").read_text())["dependencies"]
    PACKAGES.mkdir(parents=True, exist_ok=True)
    wanted = {name: versions[name] for name in ("bullmq", "ioredis")}
    (PACKAGES / "package.json").write_text(json.dumps({"dependencies": wanted}))
    output(tool("npm"), "install", "--no-package-lock", "--no-audit", "--no-fund", cwd=PACKAGES)
    shutil.copy(Path(__file__).with_name("jobs.mjs"), PACKAGES)
    return str(wanted["bullmq"])


def run_jobs(server: Server, seconds: float) -> tuple[int, float]:
    """Adds and completes jobs."""
    count, elapsed = output(tool("node"), "jobs.mjs", HOST, server.port, CLIENTS, seconds, cwd=PACKAGES).split()
    return int(count), float(elapsed)


def compare(job: Job, title: str, sides: dict[str, Server], turn: Turn) -> None:
    """Prints a table, with ratios to the first side."""

    def measure(server: Server) -> tuple[float, float]:
        before = server.cpu()
        count, elapsed = turn(server, job.seconds(1))
        return count / elapsed, (server.cpu() - before) / count * 1e6

    rounds = [[measure(server) for server in sides.values()] for _ in range(1 + job.rounds())][1:]
    medians = [[statistics.median(it) for it in zip(*turns, strict=True)] for turns in zip(*rounds, strict=True)]
    print(f"\n| {title} | a second | ratio | µs of server CPU each |\n| --- | ---: | ---: | ---: |")
    for name, (rate, micros) in zip(sides, medians, strict=True):
        print(f"| {name} | {rate:,.0f} | {rate / medians[0][0]:.2f} | {micros:,.1f} |", flush=True)


def main(job: Job) -> None:
    """Prints the tables."""
    cases = set(job.words or ("exec", "bullmq"))
    if unknown := cases - {"exec", "bullmq"}:
        raise BenchError(f"no case {min(unknown)}: choose exec or bullmq")
    with job.fleet() as fleet:

        def up(*flags: str) -> Server:
            server: Server = fleet.up(flags)
            server.wait_for_backends()
            return server

        default = up()
        if "exec" in cases:
            sides = {"`atomicity node`": up("--atomicity", "node"), "default": default}
            compare(job, "EXEC over two nodes", sides, run_transactions)
        if "bullmq" in cases:
            sides = {name: fleet.peer(name) for name in PEERS}
            sides |= {"`larder up`": default, "`larder up --colocate bull:`": up("--colocate", "bull:")}
            compare(job, f"jobs of BullMQ {install_bullmq()}", sides, run_jobs)
