"""Measures the longest wait of a client while a collection grows to millions of elements, is deleted, and is evicted.

usage: benchmarks/run --only collection_waits [ELEMENTS]

The client sends one GET after another. The first row
is of a bare server, which stores nothing: it shows what sharing the cores costs."""

import json
import subprocess
import time

from harness.load import Load, redis_benchmark
from harness.servers import HOST, BenchError, free_ports
from suites.store import Client

# Each request adds a random element. Few of them are equal.
WRITES = {
    "list": ("RPUSH", "big", "item:__rand_int__"),
    "set": ("SADD", "big", "member:__rand_int__"),
    "hash": ("HSET", "big", "field:__rand_int__", "value"),
    "sorted set": ("ZADD", "big", "__rand_int__", "member:__rand_int__"),
    "stream": ("XADD", "big", "*", "field", "__rand_int__"),
}
LIMIT_SECONDS = 300
FREEING_SECONDS = 1  # The memory is freed after the reply.
# A virtual machine may report freed memory to its host two seconds later, which stops all of its processes.
REPORTING_SECONDS = 2


def longest_wait(program, server, action):
    """Returns the longest wait for a GET during an action, in milliseconds."""
    argv = [program, "probe", f"{HOST}:{server.port}"]
    probing = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    time.sleep(0.2)
    action()
    out, _ = probing.communicate(timeout=LIMIT_SECONDS)
    if probing.returncode:
        raise BenchError(f"the probe of {server.name} has failed")
    return json.loads(out)["max_ms"]


def measure(program, server, words, elements, pause):
    """Returns the longest waits during the growth of a collection, the deletion of a copy, and its eviction."""
    with Client(server.port) as client:

        def free(*words):
            client.ask(*words)
            time.sleep(FREEING_SECONDS)

        def grow():
            redis_benchmark(server.port, Load(words, 16, connections=1, keys=2**31 - 1), elements, LIMIT_SECONDS)

        waits = [longest_wait(program, server, grow)]
        client.ask("COPY", "big", "copy")
        for request in (("DEL", "copy"), ("CONFIG", "SET", "maxmemory", "1mb")):
            waits.append(longest_wait(program, server, lambda: free(*request)))
            time.sleep(pause)
        return waits


def main(job):
    """Prints a table."""
    if job.words and not job.words[0].isdecimal():
        raise BenchError(f"{job.words[0]} is not a number of elements")
    program = job.tool()
    elements = int(job.words[0]) if job.words else job.size(200_000, 2_000_000, 10_000_000)
    print(f"| longest wait, ms; {elements:,} elements | growth | DEL | eviction |\n| --- | ---: | ---: | ---: |")
    for name, words in {"bare server": WRITES["set"], **WRITES}.items():
        with job.fleet() as fleet:
            port = free_ports(1)
            server = fleet.node() if name in WRITES else fleet.run(name, [program, "bare", f"{HOST}:{port}"], port)
            waits = measure(program, server, words, elements, REPORTING_SECONDS * job.size(0, 1, 2) if name in WRITES else 0)
            if name in WRITES and server.dbsize():
                raise BenchError(f"the {name} was not evicted")
            print(f"| {name} |", " | ".join(f"{wait:.1f}" for wait in waits), "|", flush=True)
