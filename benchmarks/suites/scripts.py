"""Compares the CPU time per request of a Larder node and the peers, for scripts called by EVALSHA.

usage: benchmarks/run --only scripts [WORD ...]    only the cases whose name contains one of the words

get         a GET
rate-limit  INCR, and EXPIRE if the key is new: 100,000 keys
release     releases a lock: GET, and DEL if it has the caller's token. Most requests find their lock"""

import hashlib
from dataclasses import dataclass

from harness import load
from harness.load import KEYS, Load
from harness.servers import exchange, request

N = "__rand_int__"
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
    "get": Case("return redis.call('get',KEYS[1])", f"1 key:{N}", KEYS, "key"),
    "rate-limit": Case(
        "local n=redis.call('incr',KEYS[1]) if n==1 then redis.call('expire',KEYS[1],ARGV[1]) end return n",
        f"1 rate:{N} 60",
        KEYS,
    ),
    "release": Case(
        "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0",
        f"1 lock:{N} {TOKEN}",
        5 * KEYS,
        "lock",
    ),
}


def fill(server, case, numbers):
    """Stores the keys that the script needs, since a release removes them."""
    if not case.stored:
        return
    with server.conversation() as sock:
        for first in range(0, numbers, FILL_STEP):
            last = min(first + FILL_STEP, numbers) - 1
            exchange(sock, request("EVAL", FILL, "0", str(first), str(last), case.stored, TOKEN), b":1\r\n")


def compare(job, case, pipeline):
    """Returns the turns of each server."""
    numbers = round(case.numbers * job.size(0.02, 1, 3 if case.stored == "lock" else 1))
    with job.fleet() as fleet:
        sides = load.stores(fleet)
        for side in sides:
            with side.front.conversation() as sock:
                exchange(sock, request("SCRIPT", "LOAD", case.script), f"$40\r\n{case.digest}\r\n".encode())
        asked = Load(tuple(case.command.split()), pipeline, keys=numbers)
        return load.in_turns(sides, asked, job.rounds(), job.seconds(0.25), lambda server, _: fill(server, case, numbers))


def main(job):
    """Prints the table."""
    print(load.cpu_head("CPU per EVALSHA"))
    for name, case in CASES.items():
        if not job.words or any(word in name for word in job.words):
            for pipeline in PIPELINES:
                print(load.cpu_row(f"{name}, {load.depth(pipeline)}", compare(job, case, pipeline)))
