"""Compares the memory that collections take in a Larder node and in the peers, by the growth of resident memory.

usage: benchmarks/run --only collection_memory [WORD ...]    only the cases whose name contains one of the words

Small collections: 200,000 hashes or sets, 100,000 sorted sets or lists. Big ones: one key with a million elements, which are sent
in batches of fifty. Each case starts its own servers."""

import itertools
import random
import time

from harness.servers import STORES, request
from suites.store import Client

BIG = 1_000_000
BATCH = 50
SENT_TOGETHER = 100


def small(count, command, key, elements):
    """Returns requests that create many small collections."""
    for i in range(count):
        yield request(command, f"{key}:{i:011}", *map(str, elements(i)))


def big(command, elements):
    """Returns requests that fill one collection. `elements` returns the words for each element."""
    for i in range(0, BIG, BATCH):
        yield request(command, "big", *(str(word) for j in range(i, i + BATCH) for word in elements(j)))


def user(i):
    """Returns five fields with their values, 66 bytes in total."""
    return "name", f"user{i:07}", "mail", f"u{i}@ex.org", "age", i % 90, "city", f"c{i % 9999:04}", "seen", 1_700_000_000 + i


def stream():
    """Returns requests that add a million entries with two fields to a stream."""
    return (request("XADD", "big", "*", "sensor", str(i % 1000), "value", str(i)) for i in range(BIG))


CASES = {
    "hash of 5 fields (66 B)": (200_000, lambda: small(200_000, "HSET", "user", user)),
    "set of 5 members of 8 B": (
        200_000,
        lambda: small(200_000, "SADD", "tags", lambda i: (f"tag{(i * 7 + j * 131) % 99999:05}" for j in range(5))),
    ),
    "sorted set of 10 members of 11 B": (
        100_000,
        lambda: small(
            100_000,
            "ZADD",
            "feed",
            lambda i: (word for j in range(10) for word in (1_700_000_000 + i * j, f"post{i + j:07}")),
        ),
    ),
    "list of 10 items of 11 B": (
        100_000,
        lambda: small(100_000, "RPUSH", "last", lambda i: (f"item{i + j:07}" for j in range(10))),
    ),
    "big sorted set, random scores": (BIG, lambda: big("ZADD", lambda j: (random.random() * 1e9, f"member:{j:09}"))),
    "big sorted set, scores are times": (BIG, lambda: big("ZADD", lambda j: (1_700_000_000 + j, f"member:{j:09}"))),
    "big set": (BIG, lambda: big("SADD", lambda j: (f"member:{j:09}",))),
    "big set of integers": (BIG, lambda: big("SADD", lambda j: (j * 7919,))),
    "big hash": (BIG, lambda: big("HSET", lambda j: (f"field:{j:010}", f"value:{j:010}"))),
    "big list": (BIG, lambda: big("RPUSH", lambda j: (f"item:{j:011}",))),
    "big stream, two integers an entry": (BIG, stream),
}


def measure(server, count, requests):
    """Returns the resident memory per collection, or per element of a large one, in bytes."""
    with Client(server.port) as client:
        client.ask("SET", "first", "key")
        time.sleep(0.2)
        before = server.rss()
        for at in range(0, len(requests), SENT_TOGETHER):
            batch = requests[at : at + SENT_TOGETHER]
            client.socket.sendall(b"".join(batch))
            for _ in batch:
                client.read()
        time.sleep(0.4)
        return (server.rss() - before) / count


def main(job):
    """Prints a table."""
    print(f"| resident bytes | {' | '.join(STORES)} |\n| --- | ---: | ---: | ---: |")
    for name, (count, make) in CASES.items():
        if job.words and not any(word in name for word in job.words):
            continue
        random.seed(7)
        requests, cells = list(itertools.islice(make(), 1000 if job.smoke else None)), []
        for store in STORES:
            with job.fleet() as fleet:
                cells.append(f"{measure(fleet.store(store), count, requests):.1f}")
        print(f"| {name} | {' | '.join(cells)} |")
