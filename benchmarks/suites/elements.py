"""Cost of a request by the size of the collection that it accesses, for a node and the peers in turns."""

import random
import statistics
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from harness.job import Result, say
from harness.report import number, paragraphs, table, write_csv
from harness.servers import NUMBER, STORES, BenchError, request, template

SIZES = tuple(10**digits for digits in range(1, 8))
FILLED = 1000  # Elements that are sent at once.
TOGETHER = 100  # Requests that are sent at once.
TURN_SECONDS = 0.1  # CPU time of the server after which a turn ends early.
RANGE = 100
LAST = request("ECHO", "end"), b"$3\r\nend\r\n"
TITLE = "Server CPU of a request by the number of elements of its collection, µs"


@dataclass(frozen=True)
class Case:
    """A request on a collection."""

    name: str
    documented: str  # The complexity in Redis's documentation. N is the number of elements.
    words: Callable  # Returns the request for a key and a number of elements.
    undo: str | None = None  # Removes what was added, so that the size stays the same. Not measured.


@dataclass(frozen=True)
class Kind:
    """A type of collection."""

    add: str
    count: str
    element: tuple[str, ...]
    cases: tuple[Case, ...]
    is_single: bool = False  # Whether its command adds a single element.


@dataclass
class Cost:
    """The median of the turns of a server."""

    command: str
    elements: int
    server: str
    us: float


def one(size):
    """Returns the number of a random element, which is part of its name."""
    return f"{random.randrange(size):012d}"


def middle(size):
    """Returns an index near the middle."""
    return size * 9 // 20 + random.randrange(size // 10)


def span(start):
    """Returns the first and the last index of a range."""
    return str(start), str(start + RANGE - 1)


KINDS = (
    Kind(
        "RPUSH",
        "LLEN",
        (f"item:{NUMBER}",),
        (
            Case("LINDEX", "O(N)", lambda key, n: ("LINDEX", key, str(middle(n)))),
            Case("LSET", "O(N)", lambda key, n: ("LSET", key, str(middle(n)), f"item:{one(n)}")),
            Case(f"LRANGE of {RANGE}", "O(N)", lambda key, n: ("LRANGE", key, *span(middle(n)))),
        ),
    ),
    Kind(
        "ZADD",
        "ZCARD",
        (NUMBER, f"member:{NUMBER}"),
        (
            Case("ZADD of another score", "O(log N)", lambda key, n: ("ZADD", key, one(n), f"member:{one(n)}")),
            Case("ZRANK", "O(log N)", lambda key, n: ("ZRANK", key, f"member:{one(n)}")),
            Case(f"ZRANGE of {RANGE}", "O(log N)", lambda key, n: ("ZRANGE", key, *span(random.randrange(n)))),
        ),
    ),
    Kind(
        "HSET",
        "HLEN",
        (f"field:{NUMBER}", f"value:{NUMBER}"),
        (
            Case("HSET of another value", "O(1)", lambda key, n: ("HSET", key, f"field:{one(n)}", f"value:{one(n)}")),
            Case("HGET", "O(1)", lambda key, n: ("HGET", key, f"field:{one(n)}")),
        ),
    ),
    Kind(
        "SADD",
        "SCARD",
        (f"member:{NUMBER}",),
        (
            Case("SADD of a new member", "O(1)", lambda key, n: ("SADD", key, f"other:{one(n)}"), undo="SREM"),
            Case("SISMEMBER", "O(1)", lambda key, n: ("SISMEMBER", key, f"member:{one(n)}")),
        ),
    ),
    Kind(
        "XADD",
        "XLEN",
        (f"1{NUMBER}-0", "value", NUMBER),
        (
            Case(f"XRANGE of {RANGE}", "O(1)", lambda key, n: ("XRANGE", key, f"1{one(n)}", "+", "COUNT", str(RANGE))),
            Case("XADD with MAXLEN ~", "O(1)", lambda key, n: ("XADD", key, "MAXLEN", "~", str(n), f"1{n:012d}-*", "value", one(n))),
        ),
        is_single=True,
    ),
)


def drain(sock, requests):
    """Sends requests and reads their replies, none of which may be an error or null."""
    asked, end = LAST
    sock.sendall(requests + asked)
    got = bytearray()
    while not got.endswith(end):
        chunk = sock.recv(1 << 20)
        if not chunk:
            raise BenchError("the connection was closed in the middle of replies")
        got += chunk
    if got[:1] == b"-" or b"\n-" in got or b"$-1" in got:
        raise BenchError(f"unexpected reply to {requests[:80]!r}: {bytes(got[:200])!r}")
    return got


def fill(server, kind, key, size):
    """Creates a collection of this size."""
    together = min(FILLED, size)  # All sizes are multiples of it.
    if kind.is_single:
        asked = template(kind.add, key, *kind.element) * together
    else:
        asked = template(kind.add, key, *kind.element * together)
    places = range(sum(NUMBER in word for word in kind.element))
    with server.conversation() as sock:
        for first in range(0, size, together):
            drain(sock, asked % tuple(at for at in range(first, first + together) for _ in places))
        counted = drain(sock, request(kind.count, key)).partition(b"\r\n")[0]
        if counted != b":%d" % size:
            raise BenchError(f"{kind.add} made {counted.decode()} elements, not {size}")


def batch(case, key, size):
    """Returns requests that are sent together, and those that undo them."""
    words = [case.words(key, size) for _ in range(TOGETHER)]
    undone = [request(case.undo, *some[1:]) for some in words if case.undo]
    return b"".join(request(*some) for some in words), b"".join(undone)


def turn(server, batches):
    """Returns the CPU time of the server per request, in microseconds."""
    used, sent = 0, 0
    with server.conversation() as sock:
        for asked, undone in batches:
            before = server.cpu()
            drain(sock, asked)
            used, sent = used + server.cpu() - before, sent + TOGETHER
            if undone:
                drain(sock, undone)
            if used > TURN_SECONDS:
                break
    return used / sent * 1e6


class Elements:
    """The measurements."""

    def __init__(self, job):
        self.fleet, self.rounds, self.costs = job.fleet, job.rounds(), []
        self.sizes = job.size(SIZES[:3:2], SIZES[:-1], SIZES)
        self.batches = job.size(5, 30, 100)  # In a turn, at most.

    def measure(self, case, key, size, servers):
        """Measures a request on all servers in turns."""
        found = {server.name: [] for server in servers}
        for _ in range(self.rounds):
            batches = [batch(case, key, size) for _ in range(self.batches)]
            for server in servers:
                found[server.name].append(turn(server, batches))
        for name, turns in found.items():
            self.costs.append(Cost(case.name, size, name, statistics.median(turns)))
        words = ", ".join(f"{cost.server} {cost.us:.2f} µs" for cost in self.costs[-len(servers) :])
        say(f"{case.name}, {size:,} elements: {words}")

    def run(self):
        """Runs all measurements for all collections."""
        for kind in KINDS:
            with ThreadPoolExecutor() as pool, self.fleet() as fleet:
                servers = [fleet.store(name) for name in STORES]
                for size in self.sizes:
                    key = f"big:{size}"
                    # Fill all servers at the same time, as this is the slowest part.
                    list(pool.map(lambda server, key=key, size=size: fill(server, kind, key, size), servers))
                    for case in kind.cases:
                        self.measure(case, key, size, servers)
        return self.costs


def write(folder, costs):
    """Writes elements.csv."""
    folder.mkdir(parents=True, exist_ok=True)
    write_csv(folder / "elements.csv", "command elements server us".split(), costs)


def largest(costs):
    """Returns the table for the largest collections."""
    size = max(cost.elements for cost in costs)
    us = {(cost.command, cost.server): cost.us for cost in costs if cost.elements == size}
    rows = []
    for case in (case for kind in KINDS for case in kind.cases):
        rows.append([case.name, case.documented, *(number(us[case.name, name]) for name in STORES)])
    return table([f"µs of CPU, N = {size:,}", "documented", None, *STORES], rows)


def result(costs):
    """Returns the block."""
    return Result({"elements": paragraphs(largest(costs), f"![{TITLE}](elements.svg)")})


def check(costs):
    """Fails if a value is implausible."""
    for cost in costs:
        if cost.us <= 0:
            raise BenchError(f"a figure is zero: {cost}")
