"""Measures how long a snapshot takes to save and to load, and how much memory saving takes under writes.

usage: benchmarks/run --only snapshots [ITEMS]

A node and the peers get ITEMS (2,000,000) keys of 16 bytes with values of 32, in three turns. Each
saves with BGSAVE, once idle and once while redis-benchmark overwrites random keys. It is then killed and started again.
Memory is the proportional set size of the server and its children, so pages that a fork shares count once. Files are in
TMPDIR, and are loaded from the page cache. The table has the medians."""

import contextlib
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from harness.job import Job
from harness.report import number
from harness.servers import HOST, NODE, NUMBER, STORES, BenchError, Server, exchange, request, template, tool

BATCH = 10_000
RULES = "86400 1"  # They never apply, but make a node load its snapshot after the kill.
LOAD_SECONDS = 600


def info(server: Server) -> dict[str, str]:
    """Returns the fields of INFO."""
    with server.conversation() as sock:
        sock.sendall(request("INFO"))
        reader = sock.makefile("rb")
        text = reader.read(int(reader.readline()[1:])).decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def memory(pid: int) -> int:
    """Returns the proportional set size of a process and its children, in KiB."""
    total = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, IndexError):  # It has ended meanwhile.
            if str(pid) in (stat.parent.name, stat.read_text().rsplit(")", 1)[1].split()[1]):
                total += int((stat.parent / "smaps_rollup").read_text().split("\nPss:")[1].split()[0])
    return total


def save(server: Server, samples: list[int] | None = None) -> float:
    """Returns the seconds of a BGSAVE. Adds its memory to `samples`."""
    began = time.monotonic()
    with server.conversation() as sock:
        exchange(sock, request("BGSAVE"), b"+Background saving started\r\n")
    while (fields := info(server))["rdb_bgsave_in_progress"] == "1":
        if samples is not None:
            samples.append(memory(server.process.pid))
        time.sleep(0.01 if samples is None else 0.03)
    if fields["rdb_last_bgsave_status"] != "ok":
        raise BenchError(f"{server.name} did not save: {server.tail()}")
    return time.monotonic() - began


def measure(server: Server, folder: Path, items: int) -> list[float]:
    """Returns the figures of a row."""
    write = template("SET", f"key:{NUMBER}", f"abcdefghijklmnopqrst{NUMBER}")
    with server.conversation() as sock:
        for first in range(0, items, BATCH):
            numbers = range(first, min(items, first + BATCH))
            exchange(sock, b"".join(write % (n, n) for n in numbers), b"+OK\r\n" * len(numbers))
    idle = save(server)
    size = sum(file.stat().st_size for file in folder.iterdir())
    samples = [memory(server.process.pid)]
    argv = [tool("redis-benchmark"), "-h", HOST, "-p", server.port, "-t", "set", "-d", 32, "-r", items, "-P", 16, "-l"]
    with subprocess.Popen([str(word) for word in argv], stdout=subprocess.DEVNULL) as writer:
        try:
            while info(server)["rdb_changes_since_last_save"] == "0":
                if writer.poll() is not None:
                    raise BenchError("redis-benchmark has ended")
            before = int(info(server)["total_commands_processed"])
            busy = save(server, samples)
            writes = int(info(server)["total_commands_processed"]) - before
        finally:
            writer.kill()
    server.process.kill()
    server.process.wait()
    server.start(LOAD_SECONDS, pause=0.01)
    if server.dbsize() != items:
        raise BenchError(f"{server.name} loaded {server.dbsize()} of {items} keys")
    server.process.kill()
    return [idle, server.start_seconds, size / 2**20, busy, writes / busy / 1000, (max(samples) / samples[0] - 1) * 100]


def main(job: Job) -> None:
    """Prints the table."""
    if len(job.words) > 1 or not all(word.isdecimal() and int(word) for word in job.words):
        raise BenchError("snapshots takes one word: the number of items")
    items = int(job.words[0]) if job.words else job.size(50_000, 2_000_000, 10_000_000)
    rows: dict[str, list[list[float]]] = {}
    for name in STORES * job.rounds():
        with tempfile.TemporaryDirectory() as folder, job.fleet() as fleet:
            server = fleet.store(name, flags=["--snapshot-dir" if name == NODE else "--dir", folder, "--save", RULES])
            rows.setdefault(name, []).append(measure(server, Path(folder), items))
    print(f"| {items:,} items | save, s | load, s | file, MiB | save under writes, s | 1,000 writes/s | more memory, % |")
    print("| --- |" + " ---: |" * 6)
    for name, turns in rows.items():
        print(f"| {name} | " + " | ".join(number(statistics.median(column)) for column in zip(*turns, strict=True)) + " |")
