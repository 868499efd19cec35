"""Measures what queries cost on a lone server, at two numbers of keys."""

import itertools
import random
import socket
import statistics
import struct
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import BinaryIO

from harness.job import Job, Result, say
from harness.report import table
from harness.servers import BenchError, Server, request

BATCH = 500
CLIENTS = 16
DIMENSIONS = 128
VECTOR = f"v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2"
# Without vowels and `s`, a word is no stop word, and has no ending.
LETTERS = "bcdfghjklmnpqrtvwxz"
Word = str | bytes
Words = list[Word]


def read(replies: BinaryIO) -> int:
    """Reads one reply. Returns its first integer, or 0."""
    line = replies.readline()
    if line[:1] not in (b"+", b":", b"$", b"*"):
        raise BenchError(f"a request has failed: {line.decode()}")
    if line[:1] == b"$":
        replies.read(int(line[1:]) + 2)
    elif line[:1] == b"*":
        return next(iter([read(replies) for _ in range(int(line[1:]))]), 0)
    return int(line[1:]) if line[:1] == b":" else 0


class Client:
    """A connection that waits for each reply."""

    def __init__(self, server: Server) -> None:
        self.sock = socket.create_connection(("127.0.0.1", server.port), timeout=120)
        self.replies = self.sock.makefile("rb")

    def ask(self, line: str, *more: Word) -> int:
        """Sends the words of a line, and further arguments."""
        self.sock.sendall(request(*line.split(), *more))
        return read(self.replies)

    def used_memory(self) -> int:
        """Returns the memory that counts towards the limit."""
        self.sock.sendall(request("INFO", "memory"))
        text = self.replies.read(int(self.replies.readline()[1:]) + 2)
        return int(text.partition(b"used_memory:")[2].split()[0])

    def store(self, numbers: range, fields: Callable[[int], Words]) -> None:
        """Writes a hash for each number."""
        for first in range(0, len(numbers), BATCH):
            batch = numbers[first : first + BATCH]
            self.sock.sendall(b"".join(request("HSET", f"k{it}", *fields(it)) for it in batch))
            for _ in batch:
                read(self.replies)


def indexed(server: Server, schema: str, keys: int, fields: Callable[[int], Words]) -> Client:
    """Fills a server, and waits for its index."""
    client = Client(server)
    client.ask(f"FT.CREATE i SCHEMA {schema}")
    client.store(range(keys), fields)
    client.ask("FT.SEARCH i * LIMIT 0 0 TIMEOUT 0")
    return client


def cpu_ms(job: Job, server: Server, client: Client, queries: Iterable[Words], matches: int = 10) -> str:
    """Returns the server's CPU time for a query, as the median of some turns."""
    turns, queries = [], iter(queries)
    for _ in range(job.rounds()):
        before, end, count = server.cpu(), time.monotonic() + job.seconds(0.3), 0
        while time.monotonic() < end:
            if (found := client.ask("FT.SEARCH i", *next(queries))) != matches:
                raise BenchError(f"a query has {found} matches")
            count += 1
        turns.append(1000 * (server.cpu() - before) / count)
    return f"{statistics.median(turns):.2f} ms"


def name(number: int) -> str:
    """Returns a word of four letters, for a number below 130,000."""
    return "".join(LETTERS[number // len(LETTERS) ** place % len(LETTERS)] for place in range(4))


def selective(job: Job, keys: int) -> dict[str, str]:
    """Ten keys share each value."""
    groups, rng = keys // 10, random.Random(1)

    def place(group: int) -> str:
        return f"{group % 1000 / 10},{group // 1000 / 10}"

    def fields(number: int) -> Words:
        group = number % groups
        text = f"{name(group)} green tea from shop{number % 100}"
        return ["kind", str(number % 5), "g", f"g{group}", "t", text, "n", str(group), "p", place(group), "v", struct.pack("<2f", number, 0)]

    near: Words = ["PARAMS", "2", "v", bytes(8), "DIALECT", "2"]
    queries: dict[str, Callable[[int], Words]] = {
        "a tag": lambda it: [f"@g:{{g{it}}}"],
        "a word": lambda it: [name(it)],
        "a common word and a rare one": lambda it: [f"tea {name(it)}"],
        "a prefix": lambda it: [f"{name(it)}*"],
        "a range of numbers": lambda it: [f"@n:[{it - 0.5} {it + 0.5}]"],
        "a radius": lambda it: [f"@p:[{place(it).replace(',', ' ')} 1 km]"],
        "KNN among the keys with a word": lambda it: [f"({name(it)})=>[KNN 10 @v $v]", *near],
    }
    with job.fleet() as fleet:
        server = fleet.server()
        client = indexed(server, f"g TAG t TEXT n NUMERIC p GEO {VECTOR.replace(str(DIMENSIONS), '2')}", keys, fields)
        rows = {}
        for title, query in queries.items():
            rows[f"CPU for {title}"] = cpu_ms(job, server, client, (query(rng.randrange(groups)) for _ in itertools.count()))
        before = server.cpu()
        client.ask("FT.AGGREGATE i * LOAD 1 kind GROUPBY 1 @kind REDUCE COUNT 0 TIMEOUT 0")
        rows["CPU for a count of five groups, for each key"] = f"{1e6 * (server.cpu() - before) / keys:.1f} µs"
        before = client.used_memory()
        client.ask("FT.DROPINDEX i")
        time.sleep(1)
        return rows | {"memory of the index, for each key": f"{(before - client.used_memory()) / keys:.0f} bytes"}


def late_pages(job: Job, keys: int) -> dict[str, str]:
    """Many clients ask for the last ten of some large hashes."""
    with job.fleet() as fleet, ThreadPoolExecutor(CLIENTS) as pool:
        server = fleet.server()
        client = indexed(server, "n NUMERIC", keys, lambda it: ["n", str(it), "body", random.randbytes(2000)])
        client.ask(f"CONFIG SET maxmemory {max(128 << 20, 4000 * keys)}")
        before = peak = server.rss()
        pages = [pool.submit(Client(server).ask, f"FT.SEARCH i * SORTBY n LIMIT {keys - 10} 10 TIMEOUT 0") for _ in range(CLIENTS)]
        while not all(page.done() for page in pages):
            peak = max(peak, server.rss())
            time.sleep(0.001)
        if any(page.result() != keys for page in pages):
            raise BenchError("keys are missing")
    return {f"more resident memory while {CLIENTS} clients ask for the last page": f"{(peak - before) / 1e6:.0f} MB"}


def beside_a_writer(job: Job, keys: int) -> dict[str, str]:
    """A client loads texts into a full cache as fast as it can."""
    rng, is_done = random.Random(1), threading.Event()
    texts = [" ".join(name(int(rng.paretovariate(0.3)) % 50_000) for _ in range(150)) for _ in range(1000)]

    def fields(number: int) -> Words:
        return ["g", f"g{number // 10}", "t", texts[number % len(texts)]]

    def load(writer: Client) -> None:
        first = keys
        while not is_done.is_set():
            writer.store(range(first, first := first + 100), fields)

    with job.fleet() as fleet, ThreadPoolExecutor() as pool:
        server = fleet.server()
        client, waits = indexed(server, "g TAG t TEXT", keys, fields), []
        client.ask(f"CONFIG SET maxmemory {client.used_memory()}")
        writer, end = pool.submit(load, Client(server)), time.monotonic() + job.seconds(3)
        try:
            while (began := time.monotonic()) < end:
                client.ask("FT.SEARCH i @g:{g1} NOCONTENT")
                waits.append(1000 * (time.monotonic() - began))
                time.sleep(0.05)
        finally:
            is_done.set()
        writer.result()
    return {"median time of a query while a client loads texts": f"{statistics.median(waits):.0f} ms"}


def nearest(job: Job, keys: int, offset: int) -> str:
    """Returns the CPU time of KNN over random vectors, to whose first coordinate the offset is added."""
    rng = random.Random(1)

    def vector() -> bytes:
        return struct.pack(f"<{DIMENSIONS}f", offset + rng.gauss(), *(rng.gauss() for _ in range(DIMENSIONS - 1)))

    def query(_: int) -> Words:
        return ["*=>[KNN 10 @v $v]", "NOCONTENT", "PARAMS", "2", "v", vector(), "DIALECT", "2"]

    with job.fleet() as fleet:
        server = fleet.server()
        client = indexed(server, VECTOR, keys, lambda _: ["v", vector()])
        return cpu_ms(job, server, client, map(query, itertools.count()))


def offsets(job: Job, keys: int) -> dict[str, str]:
    """Some embedding models give all vectors one large coordinate."""
    return {"CPU for KNN": nearest(job, keys, 0), "the same if one coordinate is about 50 in all vectors": nearest(job, keys, 50)}


def main(job: Job) -> Result:
    """Returns a table for each load."""
    tables = []
    for measure, keys in [(selective, 100_000), (late_pages, 2000), (beside_a_writer, 2000), (offsets, 5000)]:
        sizes = [keys * factor // job.size(10, 1, 1) for factor in (1, 10)]
        small, large = (measure(job, size) for size in sizes)
        tables.append(str(table(["", *(f"{size:,} keys" for size in sizes)], [[title, it, large[title]] for title, it in small.items()])))
        say(tables[-1])
    return Result({"search": "\n\n".join(tables)})
