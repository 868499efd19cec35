"""What the order of `atomicity strict` costs, beside the level `transactions`, with clients at all three servers.

usage: benchmarks/run --only atomicity [distant] [near] [memory] [log]

  distant  a round trip of 2 ms between all machines, and popular keys: 300,000 by a Zipf distribution
  near     no delay, 50 clients, and keys that are all equally likely
  memory   only servers without a log
  log      only servers with `appendonly yes`

The machines are network namespaces: this needs root, `ip` and /dev/net/tun. Each runs `larder server --replicas 1
--colocate-auto no`. The levels take turns. At the level `transactions`, a MULTI is replaced by its commands, so all
shares are of the rate of unordered commands. CPU times are those of all servers together."""

import contextlib
import itertools
import random
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness.job import Job
from harness.machines import HOSTS, Machines
from harness.servers import BenchError, request

from suites import mixes, rolling
from suites.round_trips import KEYS, NEAR, THREE, WITH_FILE, WithClients, cpu, head, open_clients, repeat
from suites.standbys import ask

LEVELS = ("transactions", "strict")
VALUE = "v" * 64
WRITE_SHARE, NEAR_CLIENTS = 0.05, 50

# Requests, and the number of lines in their replies.
Requests = tuple[bytes, int]
Keys = Iterator[str]


def sets(keys: Keys, count: int) -> Requests:
    """Returns a pipeline of SETs."""
    return b"".join(request("SET", next(keys), VALUE) for _ in range(count)), count


def mixed(keys: Keys, count: int) -> Requests:
    """Returns a pipeline of GETs, with a few SETs among them."""
    parts = [sets(keys, 1) if random.random() < WRITE_SHARE else (request("GET", next(keys)), 2) for _ in range(count)]
    return b"".join(data for data, _ in parts), sum(lines for _, lines in parts)


def mget(keys: Keys, count: int) -> Requests:
    """Returns an MGET."""
    return request("MGET", *itertools.islice(keys, count)), 1 + 2 * count


def mset(keys: Keys, count: int) -> Requests:
    """Returns an MSET."""
    return request("MSET", *(word for key in itertools.islice(keys, count) for word in (key, VALUE))), 1


def in_multi(requests: Requests) -> Requests:
    """Returns SETs as a transaction."""
    data, count = requests
    return request("MULTI") + data + request("EXEC"), 2 + 2 * count


@dataclass(frozen=True)
class Load:
    """What each client repeats, and how many clients each server has if the machines are distant."""

    name: str
    make: Callable[[Keys, int], Requests]
    count: int
    clients: int
    is_transaction: bool = False


LOADS = [
    Load("one request at a time, 5 % writes", mixed, 1, 8),
    Load("pipelines of 32, 5 % writes", mixed, 32, 2),
    Load("pipelines of 16 SETs", sets, 16, 4),
    Load("MGET of ten keys", mget, 10, 8),
    Load("MSET of ten keys", mset, 10, 8),
    Load("MULTI with ten SETs", sets, 10, 8, is_transaction=True),
]


def draw_keys(is_distant: bool) -> Keys:
    """Yields keys for ever."""
    weights = list(itertools.accumulate(1 / rank if is_distant else 1 for rank in range(1, KEYS + 1)))
    while True:
        yield from (f"{key:09}" for key in random.choices(range(KEYS), cum_weights=weights, k=10_000))


def turn(job: Job, machines: Machines, level: str, instances: list[Requests], count: int) -> tuple[float, float]:
    """Returns how many instances end in a second, and the CPU time of one."""
    ask(THREE.addresses[0], f"CONFIG SET atomicity {level}")
    seconds = job.seconds(1)
    with contextlib.ExitStack() as stack:
        clients, before = open_clients(stack, THREE, count), cpu(machines, THREE)
        rate = repeat(clients, itertools.cycle(random.sample(instances, len(instances))), seconds)
        return rate, (cpu(machines, THREE) - before) / (rate * seconds)


def show(job: Job, machines: Machines, is_distant: bool, note: str) -> None:
    """Prints the table for some machines."""
    title = "2 ms, popular keys" if is_distant else f"no delay, {NEAR_CLIENTS} clients"
    head(title + note, "`transactions`, a second", "`strict`", "share", "CPU, µs", "`strict`", "multiple")
    keys = draw_keys(is_distant)
    for load in LOADS:
        plain = [load.make(keys, load.count) for _ in range(100_000 // load.count)]
        instances = (plain, [in_multi(it) for it in plain] if load.is_transaction else plain)
        clients = len(HOSTS) * load.clients if is_distant else NEAR_CLIENTS
        rounds = [[turn(job, machines, *it, clients) for it in zip(LEVELS, instances, strict=True)] for _ in range(job.rounds())]
        cells = []
        for at, scale in enumerate((1, 1e6)):
            cells += [f"{scale * median(it[level][at] for it in rounds):,.0f}" for level in (0, 1)]
            cells.append(f"{median(strict[at] / lower[at] for lower, strict in rounds):.2f}")
        print(f"| {load.name} | {' | '.join(cells)} |", flush=True)


def main(job: Job) -> None:
    """Prints the tables."""
    cases, setups = ("distant", "near"), {"memory": "no", "log": "yes"}
    if set(job.words) - {*cases, *setups}:
        raise BenchError(f"the words are {', '.join([*cases, *setups])}")
    for setup, case in itertools.product(mixes.chosen(job, setups), mixes.chosen(job, cases)):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            machines = (WithClients if case == "distant" else Machines)(stack, Path(folder))
            stack.enter_context(machines.on(len(machines.hosts) - 1))
            flags = ("--maxmemory", "100mb", "--save", "", "--colocate-auto", "no", "--appendonly", setups[setup])
            rolling.start(job.larder, machines, *flags)
            rolling.for_each(range(KEYS), lambda key: request("SET", f"{key:09}", VALUE))
            if isinstance(machines, WithClients):
                machines.set_delay(NEAR)
            show(job, machines, case == "distant", WITH_FILE if setup == "log" else "")
