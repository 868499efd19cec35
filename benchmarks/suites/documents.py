"""Measures JSON documents and Bloom filters on a lone server, beside Redis with its modules."""

import json
import os
import statistics

from harness import load, values
from harness.job import Job, Result, say
from harness.load import Load, Side
from harness.report import table
from harness.servers import REDIS, BenchError, Fleet, exchange, request

# No package has the modules, so the suite runs only if it is given their files.
MODULES = os.environ.get("LARDER_BENCH_MODULES", "").split()
LARDER = "Larder"
KEYS = 10_000
BATCH = 200


def start(fleet: Fleet, limit: int) -> list[Side]:
    """Starts both servers with a memory limit, or with 0 for none."""
    flags = [word for module in MODULES for word in ("--loadmodule", module)]
    servers = {REDIS: fleet.peer(flags=flags), LARDER: fleet.server()}
    for name, server in servers.items():
        if not server.answers(request("CONFIG", "SET", "maxmemory", str(limit), "maxmemory-policy", "allkeys-lru"), b"+OK\r\n"):
            raise BenchError(f"{name} refuses the memory limit")
    return [Side(name, server, [server], []) for name, server in servers.items()]


def fill(side: Side, documents: list[bytes]) -> None:
    """Stores documents under the keys that redis-benchmark makes of doc:__rand_int__."""
    with side.front.conversation() as sock:
        for first in range(0, len(documents), BATCH):
            batch = [request("JSON.SET", f"doc:{at:012}", "$", it.decode()) for at, it in enumerate(documents[first : first + BATCH], first)]
            exchange(sock, b"".join(batch), b"+OK\r\n" * len(batch))


def kept(job: Job, documents: list[bytes]) -> str:
    """Returns the table of the documents that fit. None is stored twice, since Redis shares equal strings."""
    limit = 16 << 20
    with job.fleet() as fleet:
        sides = start(fleet, limit)
        for side in sides:
            fill(side, documents)
        theirs, ours = (side.front.dbsize() for side in sides)
    if ours == len(documents):
        raise BenchError("apt knows too few packages to fill the cache")
    row = [f"{statistics.mean(map(len, documents)):,.0f} bytes on average", f"{theirs:,}", f"{ours:,}", f"{ours / theirs:.2f}"]
    return str(table([f"documents kept in {limit >> 20} MB", REDIS, LARDER, "ratio"], [row]))


def cpu(job: Job, documents: list[bytes]) -> str:
    """Returns the table of CPU per request."""
    usual = sorted(documents, key=len)[len(documents) * 2 // 3].decode()
    records = [json.loads(it) | {"hits": 0} for it in documents[: (1 << 20) // len(usual)]]
    large, middle, key = json.dumps({"packages": records}), f"$.packages[{len(records) // 2}]", "doc:__rand_int__"
    commands = {
        "JSON.GET of a document": ("JSON.GET", key),
        "JSON.GET of a member": ("JSON.GET", key, "$.Section"),
        "JSON.SET of a member": ("JSON.SET", key, "$.Section", '"__rand_int__"'),
        "JSON.SET of a document": ("JSON.SET", key, "$", usual),
        "JSON.GET of a member, in 1 MB": ("JSON.GET", "large", f"{middle}.Section"),
        "JSON.NUMINCRBY, in 1 MB": ("JSON.NUMINCRBY", "large", f"{middle}.hits", "1"),
        "JSON.GET with a filter, in 1 MB": ("JSON.GET", "large", '$.packages[?(@.Section=="mail")].Package'),
        "BF.ADD": ("BF.ADD", "filter", "__rand_int__:__rand_int__"),
        "BF.EXISTS": ("BF.EXISTS", "filter", "__rand_int__:__rand_int__"),
    }
    rows = []
    with job.fleet() as fleet:
        sides = start(fleet, 0)
        for side in sides:
            fill(side, documents[:KEYS])
            with side.front.conversation() as sock:
                exchange(sock, request("JSON.SET", "large", "$", large) + request("BF.RESERVE", "filter", "0.01", "10000000"), b"+OK\r\n" * 2)
        for name, command in commands.items():
            turns = [load.in_turns(sides, Load(command, depth, keys=KEYS), job.rounds(), job.seconds(0.5)) for depth in (1, 16)]
            rows.append([name, *(f"{load.ratio(it[LARDER], it[REDIS]):.2f}" for it in turns)])
            say(" ".join(rows[-1]))
    return str(table([f"CPU as a ratio to {REDIS}", "no pipeline", "pipeline 16"], rows))


def main(job: Job) -> Result:
    """Returns both tables."""
    if not MODULES:
        raise BenchError("set LARDER_BENCH_MODULES to the paths of rejson.so and redisbloom.so")
    documents = [document for half in values.halves("deb-json") for document in half]
    return Result({"documents": f"{kept(job, documents)}\n\n{cpu(job, documents)}"})
