"""Compares the hit ratio of a cache that is restarted server by server with that of an undisturbed one.

usage: benchmarks/run --only recency

Three machines (network namespaces: needs root and `ip`) each run `larder server --replicas 1`. A client replays a real
trace at a steady rate, and stores each key that it misses. The servers hold about a quarter of the trace's keys."""

import contextlib
import lzma
import struct
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.job import Job
from harness.machines import HOSTS, Machines
from harness.servers import BenchError, request

from suites.rolling import ADDRESSES, LIMIT_SECONDS, REPLY_SECONDS, start, wait_in_sync, write
from suites.standbys import connect

TRACE = Path(__file__).resolve().parent.parent / "traces" / "orm-busy.trace.xz"
FLAGS = ["--maxmemory", "2mb", "--compression", "no"]
BATCH, PER_SECOND = 50, 5000
# The trace is replayed in parts: to warm the cache, during each of the three restarts, and afterwards.
PARTS = (10, 2, 2, 2, 6)


def replay(machines: Machines, at: int, keys: list[int]) -> int:
    """Is the client of a machine. Returns the number of hits."""
    hits, began = 0, time.monotonic()
    with machines.on(at), connect(ADDRESSES[at], REPLY_SECONDS) as sock, sock.makefile("rb") as lines:
        for first in range(0, len(keys), BATCH):
            time.sleep(max(0, began + first / PER_SECOND - time.monotonic()))
            batch = list(dict.fromkeys(keys[first : first + BATCH]))
            sock.sendall(b"".join(request("STRLEN", f"{key:09}") for key in batch))
            replies = [lines.readline() for _ in batch]
            missed = [key for key, reply in zip(batch, replies, strict=True) if reply == b":0\r\n"]
            sock.sendall(b"".join(map(write, missed)))
            if errors := [reply for reply in replies + [lines.readline() for _ in missed] if reply[:1] not in b"+:"]:
                raise BenchError(f"a request has failed: {errors[0].decode()}")
            hits += len(keys[first : first + BATCH]) - len(missed)
    return hits


def restart(machines: Machines, at: int) -> None:
    """Restarts a server, and waits until the cluster is even again."""
    process = machines.processes[ADDRESSES[at]]
    process.terminate()
    if process.wait(LIMIT_SECONDS):
        raise BenchError("a server has failed to stop")
    machines.restart(ADDRESSES[at])
    wait_in_sync()


def hit_ratio(larder: Path, policy: str, parts: list[list[int]], restarts: bool) -> float:
    """Returns the percentage of hits after the first part."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        machines = Machines(stack, Path(folder))
        with machines.on(0):
            start(larder, machines, *FLAGS, "--maxmemory-policy", policy)
            replay(machines, 0, parts[0])
            hits = 0
            for at, keys in enumerate(parts[1:]):
                client = pool.submit(replay, machines, (at + 1) % len(HOSTS), keys)
                if restarts and at < len(HOSTS):
                    restart(machines, at)
                hits += client.result()
    return 100 * hits / sum(map(len, parts[1:]))


def main(job: Job) -> None:
    """Prints the table."""
    unit = job.size(PER_SECOND // 4, 2 * PER_SECOND, 8 * PER_SECOND)
    with lzma.open(TRACE) as file:
        ids = [[it for (it,) in struct.iter_unpack(">I", file.read(4 * unit * size))] for size in PARTS]
    # A key has nine digits, and an id may have more.
    numbers: dict[int, int] = {}
    parts = [[numbers.setdefault(it, len(numbers)) for it in part] for part in ids]
    print("\n| policy | undisturbed | with a rolling restart |\n| --- | ---: | ---: |")
    for policy in job.size(["allkeys-lru"], ["allkeys-lru", "allkeys-lfu"], ["allkeys-lru", "allkeys-lfu"]):
        calm, restarted = (hit_ratio(job.larder, policy, parts, restarts) for restarts in (False, True))
        print(f"| `{policy}` | {calm:.2f} % | {restarted:.2f} % |", flush=True)
