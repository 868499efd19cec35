"""Compares the CPU time per request of a Larder node and the peers, for commands of every type.

usage: benchmarks/run --only command_cpu [WORD ...]    only the cases whose name contains one of the words

The first cases are like the default ones of redis-benchmark. The others run on 100,000 small collections. Pipelines have 16
requests; a long run also measures without pipelining. SET and GET are in `speed`, and large collections in `elements`."""

from harness import load
from harness.load import Load, redis_benchmark
from harness.servers import HOST, REDIS, free_ports

N = "__rand_int__"
USER, TAGS, SCORES = f"HSET h:{N} name user:{N} mail me@example.org seen {N}", f"SADD s:{N} a b c d e", f"ZADD z:{N} 1 a 2 b 3 c 4 d 5 e"
# The command, and the request that prepares its keys.
CASES = {
    "PING": ("PING", None),
    "INCR": (f"INCR counter:{N}", None),
    "MSET of 10 keys": ("MSET " + " ".join([f"key:{N} xxx"] * 10), None),
    "LPUSH": ("LPUSH mylist xxx", None),
    "RPOP": ("RPOP mylist", "LPUSH mylist xxx"),
    "SPOP": ("SPOP myset", f"SADD myset element:{N}"),
    "ZPOPMIN": ("ZPOPMIN myzset", f"ZADD myzset {N} element:{N}"),
    "HGET, small hashes": (f"HGET h:{N} seen", USER),
    "HSET, small hashes": (f"HSET h:{N} seen {N}", USER),
    "SISMEMBER, small sets": (f"SISMEMBER s:{N} c", TAGS),
    "SADD, small sets": (f"SADD s:{N} x", TAGS),
    "ZADD, small sorted sets": (f"ZADD z:{N} {N} c", SCORES),
    "ZRANGE, small sorted sets": (f"ZRANGE z:{N} 0 -1", SCORES),
    "LRANGE, small lists": (f"LRANGE l:{N} 0 -1", f"RPUSH l:{N} a"),
}


def compare(job, command, fill, pipeline):
    """Returns the turns of each server. PING is also sent to a server that only uses its sockets (tool/floor.rs)."""
    keys, is_pop = job.size(2_000, load.KEYS, load.KEYS), "POP" in command

    def add(server, requests, numbers=10**9):
        redis_benchmark(server.port, Load(tuple(fill.split()), 64, keys=numbers), requests, 120)

    with job.fleet() as fleet:
        sides = load.stores(fleet)
        if command == "PING":
            port = free_ports(1)
            sides.append(load.alone(fleet.run("floor", [job.tool(), "floor", f"{HOST}:{port}"], port)))
        for side in sides if fill else ():
            if is_pop:
                add(side.front, 2 * keys)
            else:
                add(side.front, 4 * keys, keys)  # At random, this reaches 98 % of them.
        asked = Load(tuple(command.split()), pipeline, keys=keys)
        # Each turn of pops first gets as many new elements as it takes.
        return load.in_turns(sides, asked, job.rounds(), job.seconds(0.2), add if is_pop else None)


def main(job):
    """Prints a table for each pipeline."""
    for pipeline in (16, 1) if job.long else (16,):
        print("\n" + load.cpu_head(f"CPU per request, {load.depth(pipeline)}"))
        found = {}
        for name, case in CASES.items():
            if not job.words or any(word in name for word in job.words):
                found[name] = compare(job, *case, pipeline)
                print(load.cpu_row(name, found[name]))
        if ping := found.get("PING"):
            print(f"\nA server that replies PONG without decoding anything takes {load.ratio(ping['floor'], ping[REDIS]):.2f}.")
