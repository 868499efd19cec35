"""Pipelines, popular keys, a cleaning script and blocked workers, with a delay between the clients and all machines.

usage: benchmarks/run --only round_trips [pipelines] [popular] [cleaning] [workers] [memory] [log]

  pipelines  one client sends 100 groups of commands at once; the time in round trips of 20 ms
  popular    50 clients each repeat a transaction, with a round trip of 2 ms
  cleaning   a script finds 2,000 keys by SCAN, and counts their deletions
  workers    CPU of BRPOP on 20 keys, for a burst of jobs and while 500 workers idle
  memory     only servers without a log
  log        only servers with `appendonly yes`

The machines are network namespaces: this needs root, `ip` and /dev/net/tun. Three run `larder server --replicas 1`, two
of them also Redis and its replica, and the fourth has the clients. Redis gets `WAIT 1 0` after each pipeline or
transaction that writes."""

import contextlib
import hashlib
import itertools
import random
import select
import socket
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness import tables
from harness.job import Job, Result
from harness.machines import HOSTS, Machines
from harness.relay import DistantMachines
from harness.servers import SOCKET_SECONDS, BenchError, exchange, request

from suites import mixes, network, rolling
from suites.standbys import ask, connect, read

# Each way, in seconds.
FAR, NEAR = 0.01, 0.001
WITH_FILE = ", with an append-only file"
GROUPS, CLIENTS, KEYS, POPULAR_KEYS = 100, 50, 300_000, 1000
CLEANED, JOBS, BUSY_WORKERS, IDLE_WORKERS = 2000, 2000, 16, 500
WAIT = request("WAIT", "1", "0")
# As Celery names five queues with four priorities.
QUEUES = [queue + priority for priority in ("", "\x06\x163", "\x06\x166", "\x06\x169") for queue in ("celery", "mail", "images", "reports", "low")]

SCRIPTS = {
    "limiter": mixes.LIMITER,
    "counted": "redis.call('INCR', KEYS[2]) return redis.call('EXISTS', KEYS[1])",
    "cleaner": """local at, count = '0', 0 repeat local page = redis.call('SCAN', at, 'MATCH', 'wp:*') at = page[1]
        for _, key in ipairs(page[2]) do count = count + redis.call('DEL', key) end until at == '0' return count""",
}
DIGESTS = {name: hashlib.sha1(text.encode()).hexdigest() for name, text in SCRIPTS.items()}

PIPELINES = [
    "SET s@ v",
    "HSET h@ a 1 b 2; EXPIRE h@ 900",
    "SET s@ v; PUBLISH ch@ s@",
    "GET s@; SET s@ v",
    "HGETALL h@; EXPIRE h@ 900",
    "MULTI; INCR c@; EXPIRE c@ 900; EXEC",
    "EVALSHA limiter 1 r@ 900",
    "EVALSHA limiter 1 r@ 900; GET s@",
    "SETBIT m@ 9 1; BITCOUNT m@",
    "MULTI; SET s@ v; SADD index s@; EXEC",
    "SINTER t@ t0",
    "SET tmp@ v; RENAME tmp@ s@",
]


@dataclass(frozen=True)
class Repeated:
    """What each of many clients repeats. `@` is a random number, and `%` one by a Zipf distribution."""

    name: str
    commands: str
    writes: bool = True
    has_conflicts: bool = True


REPEATED = [
    Repeated("`SET @ v`", "SET @ v", has_conflicts=False),
    Repeated("`MULTI; SET @ v; SET @ v; EXEC`", "MULTI; SET @ v; SET @ v; EXEC", has_conflicts=False),
    Repeated("`MULTI; SET @ v; INCR total; EXEC`", "MULTI; SET @ v; INCR total; EXEC"),
    Repeated("the same with three tag sets", "MULTI; SET @ v; SADD tag:a @; SADD tag:b @; SADD all @; EXEC"),
    Repeated("ten GETs of popular keys in MULTI", f"MULTI; {'GET popular%; ' * 10}EXEC", writes=False),
    Repeated("100 SETs in MULTI", f"MULTI; {'SET @ v; ' * 100}EXEC"),
    Repeated("a script with `@` and a shared counter", "EVALSHA counted 2 @ hits"),
]


@dataclass(frozen=True)
class Side:
    """The servers that clients connect to, in turn, and the processes that work for them."""

    name: str
    addresses: Sequence[str]
    processes: Sequence[str]
    after_writes: bytes = b""


REDIS = Side(mixes.WAITING, [network.PRIMARY], [network.PRIMARY, network.REPLICA], WAIT)
ONE = Side("clients at one server", rolling.ADDRESSES[:1], rolling.ADDRESSES)
THREE = Side("at all three", rolling.ADDRESSES, rolling.ADDRESSES)
SIDES = (REDIS, ONE, THREE)


class WithClients(DistantMachines):
    """The last machine has only clients."""

    hosts = (*HOSTS, "10.77.0.4")

    def set_delay(self, seconds: float) -> None:
        """Delays all packets, and gives the servers time to notice."""
        self.set_network(seconds, 0)
        time.sleep(1)


def cpu(machines: Machines, side: Side) -> float:
    """Returns the CPU time of a side so far, from the clocks of its processes."""
    return sum(time.clock_gettime(~machines.processes[address].pid << 3 | 2) for address in side.processes)


def encode(commands: str, word_for: Callable[[str], str]) -> list[bytes]:
    """Returns the requests in a text, whose words are replaced first."""
    return [request(*(DIGESTS.get(word) or word_for(word) for word in command.split())) for command in commands.split(";")]


def numbered(commands: str, number: int) -> list[bytes]:
    """Returns the requests in a text, with a number for `@`."""
    return encode(commands, lambda word: word.replace("@", str(number)))


def converse(sock: socket.socket, requests: Sequence[bytes]) -> float:
    """Sends requests at once, and returns the time until their last reply. An error reply raises."""
    with sock.makefile("rb") as replies:
        began = time.monotonic()
        sock.sendall(b"".join(requests))
        for _ in requests:
            read(replies)
        return time.monotonic() - began


def open_clients(stack: contextlib.ExitStack, side: Side, count: int) -> list[socket.socket]:
    """Connects clients until `stack` ends."""
    addresses = itertools.islice(itertools.cycle(side.addresses), count)
    clients = [stack.enter_context(connect(address, SOCKET_SECONDS)) for address in addresses]
    for sock in clients:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return clients


def head(title: str, *columns: str) -> None:
    """Begins a table."""
    print(f"\n| {title} | {' | '.join(columns)} |\n| --- |{' ---: |' * len(columns)}")


def show_pipelines(job: Job, note: str) -> str:
    """Prints the time of each pipeline in round trips. Returns a sentence about them."""
    ours: list[float] = []
    theirs: list[float] = []
    head(f"round trips of {GROUPS} times{note}", REDIS.name, "Larder")
    for commands in PIPELINES:
        requests = [it for number in range(GROUPS) for it in numbered(commands, number)]
        for side, found in ((REDIS, theirs), (ONE, ours)):
            wait = [side.after_writes] if side.after_writes and not commands.startswith("SINTER") else []
            with contextlib.ExitStack() as stack:
                (sock,) = open_clients(stack, side, 1)
                turns = [converse(sock, requests + wait) for _ in range(1 + job.rounds())]
            found.append(median(turns[1:]) / (2 * FAR))
        print(f"| `{commands}` | {theirs[-1]:.1f} | {ours[-1]:.1f} |")
    return (
        f"Over a network, a pipeline of {GROUPS} commands, transactions or scripts takes {min(ours):.0f} to {max(ours):.0f} "
        f"round trips with three servers, and at most {max(theirs):.0f} with Redis, a replica and WAIT."
    )


def variants(load: Repeated) -> list[bytes]:
    """Returns many instances of a load, so that making them takes no time while it is measured."""
    weights = list(itertools.accumulate(1 / rank for rank in range(1, POPULAR_KEYS + 1)))

    def word_for(word: str) -> str:
        if word.endswith("%"):
            return word[:-1] + str(random.choices(range(POPULAR_KEYS), cum_weights=weights)[0])
        return str(random.randrange(KEYS)) if word == "@" else word

    return [b"".join(encode(load.commands, word_for)) for _ in range(100_000 // (1 + load.commands.count(";")))]


def repeat(clients: Sequence[socket.socket], requests: Iterator[tuple[bytes, int]], seconds: float) -> float:
    """Keeps one request of each client in flight. Each comes with the lines of its replies. Returns how many end in a second."""
    with select.epoll() as poll:
        by_number, missing = {sock.fileno(): sock for sock in clients}, {}
        for number, sock in by_number.items():
            poll.register(sock, select.EPOLLIN)
            data, missing[number] = next(requests)
            sock.sendall(data)
        count, began = 0, time.monotonic()
        while missing:
            if not (ready := poll.poll(SOCKET_SECONDS)):
                raise BenchError("a client gets no reply")
            for number, _ in ready:
                if not (got := by_number[number].recv(1 << 16)) or b"-" in got:
                    raise BenchError(f"unexpected reply: {got[-200:]!r}")
                missing[number] -= got.count(b"\n")
                if missing[number]:
                    continue
                if time.monotonic() - began < seconds:
                    (data, missing[number]), count = next(requests), count + 1
                    by_number[number].sendall(data)
                else:
                    del missing[number]
        return count / seconds


def reply_lines(sock: socket.socket, requests: bytes) -> int:
    """Returns the number of lines in the replies to some requests."""
    with sock.makefile("rb") as lines:
        sock.sendall(requests + request("PING"))
        return sum(1 for _ in itertools.takewhile(lambda line: line not in (b"", b"+PONG\r\n"), lines))


def show_popular(job: Job, note: str) -> str:
    """Prints the rate of each load, and its share of the rate of Redis. Returns a sentence about them."""
    contended: list[list[float]] = []
    head(f"{CLIENTS} clients, a second{note}", REDIS.name, ONE.name, "share", THREE.name, "share")
    for load in REPEATED:
        instances = variants(load)

        def turn(side: Side, load: Repeated = load, instances: list[bytes] = instances) -> float:
            wait = side.after_writes if load.writes else b""
            requests = (it + wait for it in itertools.cycle(random.sample(instances, len(instances))))
            with contextlib.ExitStack() as stack:
                clients = open_clients(stack, side, CLIENTS)
                lines = reply_lines(clients[0], next(requests))
                return repeat(clients, zip(requests, itertools.repeat(lines)), job.seconds(1))

        rounds = [[turn(side) for side in SIDES] for _ in range(job.rounds())]
        rates = [f"{median(it):,.0f}" for it in zip(*rounds, strict=True)]
        shares = [median(it[at] / it[0] for it in rounds) for at in (1, 2)]
        print(f"| {load.name} | {rates[0]} | {rates[1]} | {shares[0]:.2f} | {rates[2]} | {shares[1]:.2f} |")
        if load.has_conflicts:
            contended.append(shares)
    one, three = (f"{min(it):.2f} to {max(it):.2f}" for it in zip(*contended, strict=True))
    return (
        f"With machines 1 ms apart, {CLIENTS} clients whose transactions share popular keys reach {one} of the rate of "
        f"that Redis through one server, and {three} through all three."
    )


def clean(side: Side) -> float:
    """Returns the time of the cleaning script."""
    with contextlib.ExitStack() as stack:
        (sock,) = open_clients(stack, side, 1)
        converse(sock, [request("SET", f"wp:{number}", "v" * 100) for number in range(CLEANED)])
        began = time.monotonic()
        exchange(sock, request("EVALSHA", DIGESTS["cleaner"], "0"), b":%d\r\n" % CLEANED)
        return time.monotonic() - began


def work(machines: WithClients, side: Side, workers: int, jobs: int, seconds: float) -> float:
    """Lets workers take some jobs, and wait for more until a time has passed. Returns the CPU time of the servers."""
    pop = request("BRPOP", *QUEUES, "1")
    with contextlib.ExitStack() as stack, select.epoll() as poll:
        producer, *others = open_clients(stack, side, 1 + workers)
        clients = {sock.fileno(): sock for sock in others}
        for sock in others:
            poll.register(sock, select.EPOLLIN)
            sock.sendall(pop)
            # Real workers time out at different moments.
            time.sleep(1 / workers)
        before, end = cpu(machines, side), time.monotonic() + seconds
        converse(producer, [request("LPUSH", random.choice(QUEUES[:5]), "job") for _ in range(jobs)])
        while jobs or time.monotonic() < end:
            if not (ready := poll.poll(SOCKET_SECONDS if workers else seconds)) and workers:
                raise BenchError("a worker gets no reply")
            for number, _ in ready:
                got = clients[number].recv(1 << 16)
                if got != b"*-1\r\n" and not got.endswith(b"job\r\n"):
                    raise BenchError(f"unexpected reply: {got!r}")
                jobs -= got != b"*-1\r\n"
                clients[number].sendall(pop)
        return cpu(machines, side) - before


def show_others(job: Job, machines: WithClients, note: str, cases: Sequence[str]) -> None:
    """Prints the figures of the cleaning script and of the workers."""
    rows: dict[str, Callable[[Side], float]] = {}
    if "cleaning" in cases:
        rows[f"a script deletes {CLEANED:,} keys, ms"] = lambda side: 1000 * clean(side)
    if "workers" in cases:
        idle = job.seconds(2)
        rows["CPU for a job, µs"] = lambda side: 1e6 * work(machines, side, BUSY_WORKERS, JOBS, 0) / JOBS
        rows["no workers, % of a core"] = lambda side: 100 * work(machines, side, 0, 0, idle) / idle
        rows[f"{IDLE_WORKERS} idle workers, % of a core"] = lambda side: 100 * work(machines, side, IDLE_WORKERS, 0, idle) / idle
    if rows:
        head(f"cleaning and workers{note}", *(side.name for side in SIDES))
    for name, turn in rows.items():
        rounds = [[turn(side) for side in SIDES] for _ in range(job.rounds())]
        print(f"| {name} | {' | '.join(f'{median(it):,.0f}' for it in zip(*rounds, strict=True))} |")


def prepare() -> None:
    """Stores what the loads read."""
    sets = [it for number in range(GROUPS) for it in numbered("SADD t@ a b @; SET s@ v", number)]
    popular = [request("SET", f"popular{number}", "v") for number in range(POPULAR_KEYS)]
    for address in (*REDIS.addresses, *THREE.addresses):
        with connect(address, SOCKET_SECONDS) as sock:
            converse(sock, [*(request("SCRIPT", "LOAD", text) for text in SCRIPTS.values()), *sets, *popular])


def show(job: Job, sentences: list[str]) -> None:
    """Prints the tables, and adds the sentences about servers without a log."""
    cases, setups = ("pipelines", "popular", "cleaning", "workers"), {"memory": "no", "log": "yes"}
    if set(job.words) - {*cases, *setups}:
        raise BenchError(f"the words are {', '.join([*cases, *setups])}")
    for setup in mixes.chosen(job, setups):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            machines = WithClients(stack, Path(folder))
            stack.enter_context(machines.on(len(HOSTS)))
            network.start_both(job.larder, machines, "--appendonly", setups[setup])
            prepare()
            chosen, note = mixes.chosen(job, cases), WITH_FILE if setup == "log" else ""
            found = [] if note else sentences
            if "pipelines" in chosen:
                machines.set_delay(FAR)
                found.append(show_pipelines(job, note))
            machines.set_delay(NEAR)
            # Before the popular loads, whose keys the cleaning script would have to scan.
            show_others(job, machines, note, chosen)
            if "popular" in chosen:
                found.append(show_popular(job, note))
            if ask(ONE.addresses[0], "CONFIG GET colocate")[1]:
                raise BenchError("a rule has put the keys on one node, so the figures show too little")


def main(job: Job) -> Result:
    """Returns the tables, and a headline."""
    sentences: list[str] = []
    text = tables.printed(lambda job: show(job, sentences), job)
    tables_by_setup = {has_file: [it for it in text.split("\n\n") if (WITH_FILE in it) == has_file] for has_file in (False, True)}
    blocks = {"round_trips": "\n\n".join(tables_by_setup[False]), "headline_round_trips": " ".join(sentences)}
    return Result(blocks, "\n\n".join(tables_by_setup[True]))
