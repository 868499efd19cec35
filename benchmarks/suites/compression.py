"""Measures what caches make of the same memory with real values."""

import statistics
from pathlib import Path

from harness import load, skewed, values
from harness.job import Job, Result, say
from harness.load import Side
from harness.report import table
from harness.servers import NODE, REDIS, VALKEY, BenchError, Fleet, request

PLAIN = "Larder, `compression no`"
# Requests of a turn, by the length of their pipelines.
REQUESTS = {1: 40_000, 16: 200_000}


def start(fleet: Fleet, name: str, limit: int) -> Side:
    """Starts a cache with a memory limit."""
    server = fleet.store(NODE if name == PLAIN else name)
    settings = ["maxmemory", str(limit), "maxmemory-policy", "allkeys-lru", *(["compression", "no"] if name == PLAIN else [])]
    if not server.answers(request("CONFIG", "SET", *settings), b"+OK\r\n"):
        raise BenchError(f"{name} refuses {' '.join(settings)}")
    return Side(name, server, [server], [server])


def write(path: Path, contents: list[bytes]) -> Path:
    """Writes values for the tool."""
    path.write_bytes(b"".join(len(value).to_bytes(4, "little") + value for value in contents))
    return path


def measure(job: Job, kind: str) -> list[list[str]]:
    """Returns the rows of a kind of values."""
    # Under a lower limit, the buffers of a pipeline of large values leave Redis no room, and it refuses writes.
    limit, halves = job.size(32, 64, 256) << 20, values.halves(kind)
    mean = statistics.mean(map(len, halves[1]))
    count = int(8 * limit / (mean + 40))
    with job.fleet() as fleet:
        sides = [start(fleet, name, limit) for name in (REDIS, VALKEY, PLAIN, NODE)]
        trained, measured = (write(fleet.folder / f"values-{at}", half) for at, half in enumerate(halves))
        keys, kept = ("--keys", count, "--values", measured), {}
        for side in sides:
            skewed.fill(job, side, "--keys", count // 2, "--values", trained)
            skewed.fill(job, side, *keys)
            # The first run orders the keys by their use.
            for _ in range(2):
                aside = skewed.send(job, side, *keys, "--requests", max(count // 2, 200_000), "--writes", 0, "--aside", "--pipeline", 16)
            kept[side.name] = side.front.dbsize(), 1 - aside["misses"] / aside["reads"]
        turns = {}
        for pipeline, usual in REQUESTS.items():
            requests = job.size(usual // 10, usual, 5 * usual)
            rounds = [[skewed.turn(job, side, requests, *keys, "--pipeline", pipeline) for side in sides] for _ in range(job.rounds())]
            turns[pipeline] = {side.name: [it[at] for it in rounds] for at, side in enumerate(sides)}
    rows = []
    for name, (items, hit_ratio) in kept.items():
        ratios = [load.ratio(it[name], it[REDIS]) for it in turns.values()] + [load.ratio(turns[1][name], turns[1][REDIS], "p99_us")]
        title = f"{kind}, {mean:,.0f}" if name == REDIS else ""
        rows.append([title, name, f"{items:,}", f"{items / kept[REDIS][0]:.2f}", f"{hit_ratio:.3f}", *(f"{it:.2f}" for it in ratios)])
        say(" ".join(rows[-1]))
    return rows


def main(job: Job) -> Result:
    """Returns the table, and a headline."""
    kinds = [measure(job, kind) for kind in values.KINDS]
    short, long, html, packed = (f"{float(rows[-1][3]):.1f}" for rows in kinds)
    headline = (
        f"In the same memory, Larder keeps {short} times as many short JSON records as {REDIS}, {long} times as many long ones, "
        f"and {html} times as many HTML fragments: it [compresses](docs/memory.md#compression) before it evicts. "
        f"Of values that are compressed already, it keeps {packed} times as many."
    )
    head = ["values, mean bytes", "server", None, "items kept", "ratio", "hit ratio", "CPU", "CPU, pipeline 16", "p99"]
    return Result({"compression": table(head, [row for rows in kinds for row in rows]), "headline_compression": headline})
