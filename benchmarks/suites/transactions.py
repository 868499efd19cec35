"""Measures what transactions across nodes cost, through `larder up` with three nodes.

usage: benchmarks/run --only transactions [exec] [bullmq] [dramatiq] [sidekiq] [pauses]

  exec      50 clients each repeat MULTI, two SETs of their own keys on two nodes, and EXEC; beside `atomicity node`
  bullmq    one process adds and completes empty jobs, 50 at a time, with and without `colocate-auto`; beside the
            peers. Needs node and npm.
  dramatiq  the same
  sidekiq   the same with three queues. Needs Debian's ruby-sidekiq.
  pauses    how long the clients of 10,000 keys wait when their rule changes, and a script that deletes 50,000 keys

The servers take turns. Each figure is the median of three turns, after one to warm up: ten seconds for queues."""

import contextlib
import json
import os
import select
import shutil
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from harness.job import Job
from harness.servers import HOST, PEERS, ROOT, SOCKET_SECONDS, BenchError, Server, exchange, request, tool

HERE = Path(__file__).parent
PACKAGES = ROOT / "target" / "benchmarks-queues"
CASES = ("exec", "bullmq", "dramatiq", "sidekiq", "pauses")
CLIENTS = 50
REPLY = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n"

# Loads a server for about some seconds. Returns how much was done, and in how many seconds.
Turn = Callable[[Server, float], tuple[int, float]]


def output(*argv: object, cwd: Path = ROOT, **variables: object) -> str:
    """Returns what a program prints."""
    words, env = [str(word) for word in argv], os.environ | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(words, cwd=cwd, env=env, capture_output=True, text=True, timeout=300, check=False)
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
    shutil.copy(HERE / "jobs.mjs", PACKAGES)
    return str(wanted["bullmq"])


def counted(text: str) -> tuple[int, float]:
    """Returns the jobs and the seconds that a load has printed."""
    count, elapsed = text.split()[-2:]
    return int(count), float(elapsed)


def run_bullmq(server: Server, seconds: float) -> tuple[int, float]:
    """Adds and completes jobs."""
    return counted(output(tool("node"), "jobs.mjs", HOST, server.port, CLIENTS, seconds, cwd=PACKAGES))


def install_dramatiq() -> str:
    """Installs the version that the tests use, and returns it."""
    lines = (ROOT / "tests/applications/python.txt").read_text().splitlines()
    wanted = {line.split("==")[0]: line for line in lines}
    output(sys.executable, "-m", "venv", PACKAGES / "python")
    output(PACKAGES / "python/bin/pip", "install", "--quiet", wanted["dramatiq"], wanted["redis"])
    return wanted["dramatiq"].split("==")[1]


def run_dramatiq(server: Server, seconds: float) -> tuple[int, float]:
    """Adds and completes jobs."""
    python = PACKAGES / "python/bin/python"
    return counted(output(python, "-I", HERE / "dramatiq_jobs.py", HOST, server.port, CLIENTS, seconds))


def find_sidekiq() -> str:
    """Returns the version that is installed."""
    return output(tool("sidekiq"), "--version").split()[-1]


def run_sidekiq(server: Server, seconds: float) -> tuple[int, float]:
    """Adds and completes jobs."""
    words = (tool("sidekiq"), "-r", HERE / "sidekiq_jobs.rb", "-q", "critical", "-q", "default", "-q", "low")
    return counted(output(*words, REDIS_URL=f"redis://{HOST}:{server.port}", CLIENTS=CLIENTS, SECONDS=seconds))


QUEUES: dict[str, tuple[str, Callable[[], str], Turn]] = {
    "bullmq": ("BullMQ", install_bullmq, run_bullmq),
    "dramatiq": ("dramatiq", install_dramatiq, run_dramatiq),
    "sidekiq": ("Sidekiq", find_sidekiq, run_sidekiq),
}


def store(server: Server, prefix: str, count: int) -> None:
    """Stores strings of 100 bytes."""
    with server.conversation() as sock:
        for first in range(0, count, 1000):
            words = (word for n in range(first, first + 1000) for word in (f"{prefix}{n}", "v" * 100))
            exchange(sock, request("MSET", *words), b"+OK\r\n")


def pause_for_rule(server: Server, rule: str) -> float:
    """Returns the longest wait of a client for a key while its rule changes, in seconds."""
    with server.conversation() as client, server.conversation() as operator:
        change = (operator, request("CONFIG", "SET", "colocate", rule), b"+OK\r\n")
        changing, longest = threading.Thread(target=exchange, args=change), 0.0
        changing.start()
        while changing.is_alive():
            began = time.monotonic()
            exchange(client, request("EXISTS", "q:0"), b":1\r\n")
            longest = max(longest, time.monotonic() - began)
        exchange(operator, request("CONFIG", "GET", "colocate"), request("colocate", rule))
        return longest


def delete_by_script(server: Server) -> float:
    """Returns how long a script takes that finds 50,000 keys by SCAN, and deletes each."""
    script = """local at = '0' repeat local page = redis.call('SCAN', at, 'MATCH', 'wp:*', 'COUNT', 1000) at = page[1]
        for _, key in ipairs(page[2]) do redis.call('DEL', key) end until at == '0' return 0"""
    store(server, "wp:", 50_000)
    with server.conversation() as sock:
        began = time.monotonic()
        exchange(sock, request("EVAL", script, "0"), b":0\r\n")
        return time.monotonic() - began


def show_pauses(job: Job, up: Server, peer: Server) -> None:
    """Prints a table."""
    store(up, "q:", 10_000)
    changes = [[pause_for_rule(up, rule) for rule in ("q:", "")] for _ in range(job.rounds())]
    added, removed = (statistics.median(turns) for turns in zip(*changes, strict=True))
    ours, theirs = (statistics.median(delete_by_script(it) for _ in range(job.rounds())) for it in (up, peer))
    print(f"\n| clients wait, ms | `larder up` | {peer.name} |\n| --- | ---: | ---: |")
    print(f"| a rule for 10,000 keys is added | {added * 1000:.0f} | |\n| it is removed | {removed * 1000:.0f} | |")
    print(f"| a script deletes 50,000 keys | {ours * 1000:.0f} | {theirs * 1000:.0f} |", flush=True)


def compare(job: Job, title: str, sides: dict[str, Server], turn: Turn, warm_up: float) -> None:
    """Prints a table, with ratios to the first side."""

    def measure(server: Server) -> tuple[float, float]:
        before = server.cpu()
        count, elapsed = turn(server, job.seconds(2))
        return count / elapsed, (server.cpu() - before) / count * 1e6

    for server in sides.values():
        turn(server, job.seconds(warm_up))
    rounds = [[measure(server) for server in sides.values()] for _ in range(job.rounds())]
    medians = [[statistics.median(it) for it in zip(*turns, strict=True)] for turns in zip(*rounds, strict=True)]
    print(f"\n| {title} | a second | ratio | µs of server CPU each |\n| --- | ---: | ---: | ---: |")
    for name, (rate, micros) in zip(sides, medians, strict=True):
        print(f"| {name} | {rate:,.0f} | {rate / medians[0][0]:.2f} | {micros:,.1f} |", flush=True)


def main(job: Job) -> None:
    """Prints the tables."""
    cases = set(job.words or CASES)
    if unknown := cases - set(CASES):
        raise BenchError(f"no case {min(unknown)}: choose from {', '.join(CASES)}")
    with job.fleet() as fleet:

        def up(*flags: str) -> Server:
            server: Server = fleet.up(flags)
            server.wait_for_backends()
            return server

        if "exec" in cases:
            sides = {"`atomicity node`": up("--atomicity", "node"), "default": up()}
            compare(job, "EXEC over two nodes", sides, run_transactions, 1)
        if cases == {"exec"}:
            return
        sides = {name: fleet.peer(name) for name in PEERS}
        sides |= {"`larder up`": up(), "`larder up --colocate-auto no`": up("--colocate-auto", "no")}
        for case, (name, install, turn) in QUEUES.items():
            if case in cases:
                compare(job, f"jobs of {name} {install()}", sides, turn, 10)
        if "pauses" in cases:
            show_pauses(job, up(), next(iter(sides.values())))
