"""Compares the CPU time per request of a Larder node and redis-server, for scripts called by EVALSHA.

usage: benchmarks/run --only scripts [WORD ...]    only the cases whose name contains one of the words

get         a GET
rate-limit  INCR, and EXPIRE if the key is new: 100,000 keys
release     releases a lock: GET, and DEL if it has the caller's token. Nine in ten requests find their lock

Both servers have their default settings and take turns. Each figure is the CPU time of the Larder node divided by that of
redis-server: the median of fifteen pairs of turns. The lowest and the highest ratio and the time of redis-server are in
brackets."""

import hashlib
import statistics
import tempfile
from dataclasses import dataclass
from pathlib import Path

from harness.servers import BenchError, Fleet, exchange, request
from suites.command_cpu import BIG, SMALL, N, requests_of_turn, send

ROUNDS = 15
PIPELINES = (1, 16)
TOKEN = "0f8fad5bd9cb469fa16570867728950e"
FILL = "for i=ARGV[1],ARGV[2] do redis.call('set',string.format('%s:%012d',ARGV[3],i),ARGV[4]) end return 1"
FILL_STEP = 50_000  # Maximum number of keys that one script stores.


@dataclass(frozen=True)
class Case:
    """A script and its calls."""

    script: str
    call: str  # Keys and arguments.
    numbers: int  # The range of the random numbers in keys.
    stored: str = ""  # The keys to store before a turn.

    @property
    def digest(self):
        """Returns the digest by which the script is called."""
        return hashlib.sha1(self.script.encode()).hexdigest()

    @property
    def command(self):
        """Returns the request for redis-benchmark."""
        return f"EVALSHA {self.digest} {self.call}"


CASES = {
    "get": Case("return redis.call('get',KEYS[1])", f"1 key:{N}", SMALL, "key"),
    "rate-limit": Case(
        "local n=redis.call('incr',KEYS[1]) if n==1 then redis.call('expire',KEYS[1],ARGV[1]) end return n",
        f"1 rate:{N} 60",
        SMALL,
    ),
    "release": Case(
        "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0",
        f"1 lock:{N} {TOKEN}",
        2 * BIG,
        "lock",
    ),
}


def fill(server, case):
    """Stores the keys that the script needs, since a release removes them."""
    if not case.stored:
        return
    with server.conversation() as sock:
        for first in range(0, case.numbers, FILL_STEP):
            last = min(first + FILL_STEP, case.numbers) - 1
            exchange(sock, request("EVAL", FILL, "0", str(first), str(last), case.stored, TOKEN), b":1\r\n")


def compare(larder, case, pipeline):
    """Returns the ratios of the CPU time per request, and that of redis-server in microseconds."""
    with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
        sides = [fleet.node(), fleet.redis()]
        for server in sides:
            with server.conversation() as sock:
                exchange(sock, request("SCRIPT", "LOAD", case.script), f"$40\r\n{case.digest}\r\n".encode())
            fill(server, case)
        requests = requests_of_turn(sides[1], case.command, pipeline, case.numbers)
        ratios, theirs = [], []
        for _ in range(ROUNDS):
            for server in sides:
                fill(server, case)
            mine, other = (send(server, case.command, pipeline, requests, case.numbers)[0] for server in sides)
            if other <= 0:
                raise BenchError("redis-server took no CPU: the turns are too short")
            ratios.append(mine / other)
            theirs.append(other / requests * 1e6)
        return ratios, statistics.median(theirs)


def main(job):
    """Prints the table."""
    larder, words = job.larder, job.words
    heads = ["no pipelining" if pipeline == 1 else f"pipeline {pipeline}" for pipeline in PIPELINES]
    print(f"| EVALSHA | {' | '.join(heads)} |\n| --- |{' ---: |' * len(heads)}", flush=True)
    for name, case in CASES.items():
        if words and not any(word in name for word in words):
            continue
        cells = []
        for pipeline in PIPELINES:
            ratios, us = compare(larder, case, pipeline)
            cells.append(f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}; {us:.1f} µs)")
        print(f"| {name} | {' | '.join(cells)} |", flush=True)
