"""Compares the CPU time per request of a Larder node and redis-server, for commands of every type.

usage: benchmarks/run --only command_cpu [WORD ...]    only the cases whose name contains one of the words

Both servers have their default settings and take turns. The first cases are the default ones of redis-benchmark. The others run
commands on one key with a million elements, and on 100,000 small keys. Each figure is the CPU time of the Larder node divided by
that of redis-server: the median of nine pairs of turns. The time of redis-server is in brackets.

For the default cases, so is the floor: the same ratio for a server that only reads requests and replies PONG (tool/floor.rs)."""

import statistics
import tempfile
from pathlib import Path

from harness.load import Load, redis_benchmark
from harness.servers import HOST, Fleet, free_ports

ROUNDS = 9
SECONDS = 1 / 3  # Duration of a turn.
BIG, SMALL = 1_000_000, 100_000
N = "__rand_int__"
LONG = 10**9  # Random numbers below this rarely repeat.

# The name, the command, the request to prepare the first turn and its number of repetitions, and the range of random
# numbers.
DEFAULT = [
    ("PING", "PING", None, SMALL),
    ("SET", f"SET key:{N} xxx", None, SMALL),
    ("GET", f"GET key:{N}", (f"SET key:{N} xxx", BIG), SMALL),
    ("INCR", f"INCR counter:{N}", None, SMALL),
    ("LPUSH", "LPUSH mylist xxx", None, SMALL),
    ("RPUSH", "RPUSH mylist xxx", None, SMALL),
    ("LPOP", "LPOP mylist", ("LPUSH mylist xxx", 8 * BIG), SMALL),
    ("RPOP", "RPOP mylist", ("LPUSH mylist xxx", 8 * BIG), SMALL),
    ("SADD", f"SADD myset element:{N}", None, SMALL),
    ("HSET", f"HSET myhash element:{N} xxx", None, SMALL),
    ("SPOP", "SPOP myset", (f"SADD myset element:{N}", BIG), SMALL),
    ("ZADD", f"ZADD myzset 0 element:{N}", None, SMALL),
    ("ZPOPMIN", "ZPOPMIN myzset", (f"ZADD myzset 0 element:{N}", BIG), SMALL),
    *((f"LRANGE_{count}", f"LRANGE mylist 0 {count - 1}", ("LPUSH mylist xxx", SMALL), SMALL) for count in (100, 300, 500, 600)),
    ("MSET (10 keys)", "MSET " + " ".join([f"key:{N} xxx"] * 10), None, SMALL),
]
ZSET, HASH, SET = f"ZADD big {N} member:{N}", f"HSET big field:{N} value:{N}", f"SADD big member:{N}"
OF_ONE = [
    ("ZADD of a new member", ZSET, (ZSET, BIG), LONG),
    ("ZRANK", f"ZRANK big member:{N}", (ZSET, 3 * BIG), BIG),
    ("ZSCORE", f"ZSCORE big member:{N}", (ZSET, 3 * BIG), BIG),
    ("ZRANGE of 100", "ZRANGE big 500000 500099", (ZSET, BIG), LONG),
    ("HGET", f"HGET big field:{N}", (HASH, 3 * BIG), BIG),
    ("HSET of a new field", HASH, (HASH, BIG), LONG),
    ("SISMEMBER", f"SISMEMBER big member:{N}", (SET, 3 * BIG), BIG),
    ("SADD of a new member", SET, (SET, BIG), LONG),
    ("XADD", f"XADD big * sensor {N}", (f"XADD big * sensor {N}", BIG), LONG),
    ("LINDEX in the middle", "LINDEX big 500000", ("RPUSH big item:12345678", BIG), LONG),
]
OF_MANY = [
    ("HGET", f"HGET h:{N} seen", (f"HSET h:{N} name user:{N} mail me@example.org seen {N}", BIG), SMALL),
    ("HSET", f"HSET h:{N} seen {N}", (f"HSET h:{N} name user:{N} mail me@example.org seen {N}", BIG), SMALL),
    ("SISMEMBER", f"SISMEMBER s:{N} c", (f"SADD s:{N} a b c d e", BIG), SMALL),
    ("SADD", f"SADD s:{N} x", (f"SADD s:{N} a b c d e", BIG), SMALL),
    ("ZADD", f"ZADD z:{N} {N} c", (f"ZADD z:{N} 1 a 2 b 3 c 4 d 5 e", BIG), SMALL),
    ("ZRANGE", f"ZRANGE z:{N} 0 -1", (f"ZADD z:{N} 1 a 2 b 3 c 4 d 5 e", BIG), SMALL),
    ("LRANGE", f"LRANGE l:{N} 0 -1", (f"RPUSH l:{N} a", BIG), SMALL),
]
GROUPS = {
    "redis-benchmark's own": (DEFAULT, (1, 16)),
    "one key with a million elements": (OF_ONE, (16,)),
    "100,000 small ones": (OF_MANY, (16,)),
}


def send(server, command, pipeline, requests, numbers):
    """Sends a command with redis-benchmark. Returns the server's CPU time in seconds, and the requests per second."""
    before = server.cpu()
    row, _ = redis_benchmark(server.port, Load(tuple(command.split()), pipeline, keys=numbers), requests, 120)
    return server.cpu() - before, float(row["rps"])


def requests_of_turn(server, command, pipeline, numbers):
    """Returns how many requests take SECONDS."""
    requests = 5_000 * pipeline
    while requests < (rate := send(server, command, pipeline, requests, numbers)[1]) / 10:
        requests *= 4
    return max(1, round(rate * SECONDS / 1000)) * 1000


def compare(larder, program, case, pipeline):
    """Returns a cell of the table."""
    _, command, fill, numbers = case
    with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
        sides = [fleet.node(), fleet.redis()]
        for server in sides:
            if fill:
                send(server, fill[0], 64, fill[1], numbers)
        requests = requests_of_turn(sides[1], command, pipeline, numbers)
        if case in DEFAULT:
            port = free_ports(1)
            sides.append(fleet.run("floor", [program, "floor", f"{HOST}:{port}"], port))
        rounds = [[send(server, command, pipeline, requests, numbers)[0] for server in sides] for _ in range(ROUNDS)]
        ratios = [statistics.median(cpu[at] / cpu[1] for cpu in rounds) for at in range(len(sides))]
        micros = statistics.median(cpu[1] for cpu in rounds) / requests * 1e6
        floor = f"; floor {ratios[2]:.2f}" if case in DEFAULT else ""
        return f"{ratios[0]:.2f} ({micros:.1f} µs{floor})"


def main(job):
    """Prints a table for each group."""
    larder, program, words = job.larder, job.tool(), job.words
    for group, (cases, pipelines) in GROUPS.items():
        chosen = [case for case in cases if not words or any(word in f"{case[0]} {group}" for word in words)]
        if not chosen:
            continue
        heads = ["no pipelining" if pipeline == 1 else f"pipeline {pipeline}" for pipeline in pipelines]
        print(f"\n| {group} | {' | '.join(heads)} |\n| --- |{' ---: |' * len(heads)}", flush=True)
        for case in chosen:
            found = [compare(larder, program, case, pipeline) for pipeline in pipelines]
            print(f"| {case[0]} | " + " | ".join(found) + " |", flush=True)
