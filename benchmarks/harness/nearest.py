"""Fills an empty server with embeddings, and times its nearest neighbours beside those of faiss. Prints a row as JSON.

Its arguments are the server's port, the number of entries, the largest such number, and the number of rounds."""

import json
import statistics
import sys
import time
from collections.abc import Callable

import faiss
import numpy
import redis

from harness.embeddings import DIMENSIONS, embeddings
from harness.servers import HOST, BenchError

QUERIES = 200
K = 10


def fill(server: redis.Redis, vectors: numpy.ndarray) -> float:
    """Stores and indexes a hash for each vector. Returns the bytes that each takes."""
    before = server.info("memory")["used_memory"]
    server.execute_command(*f"FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE".split())
    for first in range(0, len(vectors), 1000):
        pipeline = server.pipeline(transaction=False)
        for number, vector in enumerate(vectors[first : first + 1000], first):
            pipeline.hset(f"{number:010}", "v", vector.tobytes())
        pipeline.execute()
    server.execute_command("FT.INFO", "i")
    return float(server.info("memory")["used_memory"] - before) / len(vectors)


def main(port: int, entries: int, most: int, rounds: int) -> list[str]:
    """Returns the row, after checking that both find equally near vectors."""
    queries, vectors = numpy.split(embeddings(QUERIES + most)[: QUERIES + entries], [QUERIES])
    server, flat = redis.Redis(HOST, port, protocol=2), faiss.IndexFlatIP(DIMENSIONS)
    size = fill(server, vectors)
    faiss.omp_set_num_threads(1)
    flat.add(vectors)

    def ours(query: numpy.ndarray) -> list[int]:
        options = ["NOCONTENT", "DIALECT", 2, "PARAMS", 2, "q", query.tobytes()]
        return [int(key) for key in server.execute_command("FT.SEARCH", "i", f"*=>[KNN {K} @v $q]", *options)[1:]]

    def theirs(query: numpy.ndarray) -> list[int]:
        return list(flat.search(query[None], K)[1][0])

    def seconds(search: Callable[[numpy.ndarray], list[int]]) -> float:
        began = time.perf_counter()
        for query in queries:
            search(query)
        return (time.perf_counter() - began) / QUERIES

    if not all(numpy.allclose(vectors[ours(it)] @ it, vectors[theirs(it)] @ it, rtol=0, atol=1e-6) for it in queries):
        raise BenchError("Larder and faiss find other neighbours")
    times = [(seconds(theirs), seconds(ours)) for _ in range(rounds)]
    peer, own = (statistics.median(it) for it in zip(*times, strict=True))
    return [f"{entries:,}", f"{1 / peer:,.0f}", f"{1 / own:,.0f}", f"{own / peer:.2f}", f"{flat.code_size:,}", f"{size:,.0f}"]


if __name__ == "__main__":
    print(json.dumps(main(*map(int, sys.argv[1:]))))
