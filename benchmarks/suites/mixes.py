"""CPU per request of what applications send, beside Redis alone and with a replica and WAIT.

usage: benchmarks/run --only mixes [SHAPE...] [LOAD...] [--beside VARIANT]...

shapes: node server three
loads:  mix get set large skewed del mget script multi"""

import contextlib
import hashlib
import shlex
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import load, shapes, skewed
from harness.job import Job, Result, say
from harness.load import Side, Turn
from harness.report import paragraphs, table
from harness.servers import REDIS, BenchError, Fleet, exchange, request

from suites import speed

SHAPES = {name: speed.SHAPES[name] for name in ("node", "server", "three")}
WAITING = "Redis, replica, WAIT"
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end return n"
SHA = hashlib.sha1(LIMITER.encode()).hexdigest()

# Flags of `bench-tool skewed`.
GET, DEL, HGETALL = ("--read", "GET key:#"), ("--write", "DEL key:#"), ("--read", "HGETALL hash:#")
MGET = ("--read", "MGET" + " key:?" * 10)
MULTI = ("--write", f"MULTI; SET key:# {'x' * load.VALUE_BYTES}; EXPIRE key:# 3600; EXEC")
SCRIPT = ("--write", f"EVALSHA {SHA} 1 count:# 3600")
HSET = ("--write", "HSET hash:#" + "".join(f" field{it} {'x' * 16}" for it in range(5)))
MIX = 5 * GET + DEL + HGETALL + MGET + MULTI + SCRIPT


@dataclass(frozen=True)
class Mix:
    """A load."""

    word: str  # Selects it.
    name: str
    commands: tuple[str, ...]
    requests: int = 40_000  # Of a turn.
    pipeline: int = 1
    keys: int = load.KEYS
    value_bytes: int = load.VALUE_BYTES
    exponent: float = 0

    def data(self, job: Job) -> list[object]:
        """Returns the flags for its keys and values."""
        return ["--keys", min(self.keys, 100) if job.smoke else self.keys, "--value-bytes", self.value_bytes]

    def flags(self, job: Job, side: Side) -> list[object]:
        """Returns the flags for a turn."""
        wait = ["--wait"] if side.name == WAITING else []
        return [*self.data(job), *self.commands, "--pipeline", self.pipeline, "--exponent", self.exponent, *wait]

    def count(self, job: Job) -> int:
        """Returns the number of requests of a turn."""
        return job.size(self.requests // 100, self.requests, 5 * self.requests)

    def fill(self, job: Job, side: Side) -> None:
        """Replaces all keys by those that it reads."""
        with side.front.conversation() as sock:
            exchange(sock, request("FLUSHALL", "SYNC") + request("SCRIPT", "LOAD", LIMITER), f"+OK\r\n$40\r\n{SHA}\r\n".encode())
        skewed.fill(job, side, *self.data(job))
        if self.commands == MIX:
            skewed.fill(job, side, *self.data(job), *HSET)


HEADLINES = [
    Mix("mix", "mix, no pipelining", MIX),
    Mix("mix", "mix, pipeline 16", MIX, 64_000, 16),
    Mix("get", "GET, no pipelining", ("--writes", "0")),
    Mix("get", "GET, pipeline 16", ("--writes", "0"), 160_000, 16),
    Mix("set", "SET, no pipelining", ("--writes", "1")),
    Mix("set", "SET, pipeline 16", ("--writes", "1"), 160_000, 16),
    Mix("large", "SET of 100 KB", ("--writes", "1"), 2_500, keys=1000, value_bytes=100_000),
    Mix("skewed", "skewed, 5 % writes", ("--writes", "0.05"), keys=1_000_000, value_bytes=256, exponent=0.99),
]
COMMANDS = [
    Mix("del", "three GETs to a DEL, pipeline 16", 3 * GET + DEL, 96_000, 16),
    Mix("mget", "MGET", MGET, 25_000),
    Mix("script", "script", SCRIPT, 25_000),
    Mix("multi", "MULTI", MULTI, 25_000),
]


def chosen(job: Job, words: Collection[str]) -> list[str]:
    """Returns those of some words that the command line has, or else all."""
    return [word for word in words if word in job.words] or list(words)


def loads(job: Job, others: Collection[str] = (), usual: Collection[str] = ()) -> list[Mix]:
    """Returns the loads that are named, or else the usual ones, or else all. `others` are further valid words."""
    known = {mix.word for mix in HEADLINES + COMMANDS}
    if unknown := set(job.words) - {*known, *SHAPES, *others}:
        raise BenchError(f"{min(unknown)} selects nothing: add --help to see the words")
    words = known & set(job.words) or usual or known
    return [mix for mix in HEADLINES + COMMANDS if mix.word in words]


@contextlib.contextmanager
def larders(job: Job, shape: str, under: Sequence[str] = (), flags: Sequence[object] = ()) -> Iterator[list[Side]]:
    """Starts a shape of the binary, and of each variant. `flags` are for three servers."""
    with contextlib.ExitStack() as stack:
        sides = []
        for variant in ("", *job.variants):
            fleet, name, before = stack.enter_context(job.fleet()), SHAPES[shape], under
            if under:
                # callgrind runs one thread at a time, and makes any load look like one that needs more workers.
                fleet.workers = 1
            if "=" in variant:
                before = ["env", *shlex.split(variant), *under]
            elif variant:
                fleet.larder = Path(variant).resolve()
            if shape == "three":
                side = shapes.three_servers(fleet, name, before, flags)
            else:
                side = load.alone(getattr(fleet, shape)(under=before))
            side.name = f"{name}: {variant}" if variant else name
            side.front.wait_for_backends()
            sides.append(side)
        yield sides


def peers(job: Job, fleet: Fleet) -> list[Side]:
    """Starts the peers of the chosen shapes. The last is Redis alone."""
    waiting = [shapes.with_replica(fleet, WAITING)] if "three" in chosen(job, SHAPES) else []
    return [*waiting, load.alone(fleet.peer())]


def measure(job: Job, sides: list[Side], mix: Mix) -> speed.Row:
    """Runs a load in turns. The first round warms up. DELs would use up the keys, so those are stored again."""
    row: dict[str, list[Turn]] = {side.name: [] for side in sides}
    for at in range(1 + job.rounds(5)):
        for side in sides:
            if at == 0 or mix.word == "del":
                mix.fill(job, side)
                side.settle()
            turn = skewed.turn(job, side, mix.count(job), *mix.flags(job, side))
            if at:
                row[side.name].append(turn)
    say(f"{mix.name}: " + "; ".join(f"{side} {load.ratio(turns, row[REDIS]):.2f}" for side, turns in row.items()))
    return row


def headlines(rows: speed.Rows) -> str:
    """Returns the table of the README."""
    labels = {
        "GET, no pipelining": "GET",
        "SET, no pipelining": "SET",
        "mix, no pipelining": "a mix of six commands",
        "SET, pipeline 16": "SET, in pipelines of 16",
        "mix, pipeline 16": "the mix, in pipelines of 16",
    }
    pairs = [(SHAPES["server"], REDIS), (SHAPES["three"], WAITING)]
    lines = [
        [label, *(f"{load.ratio(rows[name][ours], rows[name][theirs]):.1f}×" for ours, theirs in pairs)]
        for name, label in labels.items()
    ]
    return table(["CPU time for", "one server, against one Redis", "three servers, against Redis with a replica"], lines)


def main(job: Job) -> Result:
    """Measures the selected shapes and loads."""
    selected = loads(job)
    with job.fleet() as fleet, contextlib.ExitStack() as stack:
        sides = [side for shape in chosen(job, SHAPES) for side in stack.enter_context(larders(job, shape))]
        sides += peers(job, fleet)
        rows = {mix.name: measure(job, sides, mix) for mix in selected}
    names = [side.name for side in sides[:-1]]
    blocks = {"mixes": speed.cpu_table(rows, names)}
    if not job.words:
        blocks["headlines"] = headlines(rows)
    print(spread := speed.cpu_table(rows, names, has_spread=True))
    return Result(blocks, paragraphs("## Lowest and highest ratios", spread))
