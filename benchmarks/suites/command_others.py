"""What the rows of commands.txt cannot show: requests in other setups of a lone server, and the tools. Each is compared with
the same work at Redis."""

import itertools
import json
import random
import resource
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence

from harness.job import Job, say
from harness.servers import HOST, READY_SECONDS, ROOT, BenchError, Fleet, Server, free_ports, request, tool

from suites.command_data import ERROR, drain, line

# A name, and the microseconds of CPU at Larder and at Redis.
Row = tuple[str, float, float]
# Does some work with a server, and returns how often.
Work = Callable[[Server], int]

PIPELINE, VALUES, VALUE_BYTES, MEMORY = 100, 30_000, 2000, "32mb"
CLUSTER = ["CLUSTER INFO", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER MYID", "CLUSTER KEYSLOT key"]
CLUSTER += ["CLUSTER COUNTKEYSINSLOT 7", "CLUSTER GETKEYSINSLOT 7 10", "ASKING", "READONLY", "READWRITE"]
SENTINEL = ["SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "SENTINEL MASTERS", "SENTINEL REPLICAS mymaster", "SENTINEL SENTINELS mymaster"]


def send(sock: socket.socket, requests: bytes) -> bytes:
    """Returns the replies to some requests, of which none may fail."""
    # A Sentinel has no ECHO.
    replies = drain(sock, requests, request("PING"), b"+PONG\r\n")
    if error := ERROR.search(replies):
        raise BenchError(f"{requests[:80]!r}: {error[1].decode(errors='replace')}")
    return replies


def ask(server: Server, *words: object) -> bytes:
    """Returns the reply to one request."""
    with server.conversation() as sock:
        sock.settimeout(120)
        return send(sock, line(*words))


def children_cpu() -> float:
    """Returns the CPU seconds of the programs that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def cost(server: Server, work: Work) -> float:
    """Returns the microseconds that one piece of work takes in a server, and in the programs that the work runs."""
    before = server.cpu() + children_cpu()
    count = work(server)
    return float(server.cpu() + children_cpu() - before) / count * 1e6


def compare(job: Job, name: str, servers: Sequence[Server], work: Work) -> Row:
    """Does the same work with Larder and with Redis. The best turn counts."""
    rounds = [[cost(server, work) for server in servers] for _ in range(job.rounds())]
    return name, min(it[0] for it in rounds), min(it[1] for it in rounds)


def pipelines(requests: Callable[[], bytes], connect: Callable[[Server], socket.socket] | None = None, count: int = 10) -> Work:
    """Returns the work of sending pipelines on one connection."""

    def work(server: Server) -> int:
        with connect(server) if connect else server.conversation() as sock:
            for _ in range(count):
                send(sock, b"".join(requests() for _ in range(PIPELINE)))
        return count * PIPELINE

    return work


def with_tls(job: Job, fleet: Fleet) -> Iterator[Row]:
    """Yields the rows of connections with TLS."""
    cert, key = fleet.folder / "tls.crt", fleet.folder / "tls.key"
    options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench".split()
    subprocess.run([tool("openssl"), *options, "-out", cert, "-keyout", key], check=True, capture_output=True)
    flags, ports = ["--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no", "--tls-port"], [free_ports(1), free_ports(1)]
    servers = [fleet.server(flags=[*flags, ports[0]]), fleet.peer(flags=[*flags, ports[1]])]
    context = ssl.create_default_context(cafile=cert)

    def connect(server: Server) -> socket.socket:
        sock = socket.create_connection((HOST, ports[servers.index(server)]), timeout=10)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return context.wrap_socket(sock, server_hostname="bench")

    def handshakes(server: Server) -> int:
        for _ in range(20):
            with connect(server) as sock:
                send(sock, b"")
        return 20

    yield compare(job, "TLS: connect", servers, handshakes)
    for size, count in ((64, 100), (100_000, 2)):
        for server in servers:
            ask(server, "SET", "key", b"v" * size)
        yield compare(job, f"TLS: `GET` of {size:,} bytes", servers, pipelines(lambda: line("GET", "key"), connect, count))


def beyond_memory(job: Job, fleet: Fleet) -> Iterator[Row]:
    """Yields the rows of values that do not fit into Larder's memory as they are. Redis has no limit."""
    seeded = random.Random(1)

    def document() -> bytes:
        items = [{"id": seeded.randrange(1000), "state": seeded.choice(("open", "paid", "sent")), "currency": "EUR"} for _ in range(40)]
        return json.dumps(items).encode()[:VALUE_BYTES]

    # `maxdisk` is refused on tmpfs, where the usual folder may be.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as disk:
        kinds: list[tuple[str, Callable[[], bytes], list[str], bytes]] = [
            ("compressed", document, [], b"compression_values"),
            ("on disk", lambda: seeded.randbytes(VALUE_BYTES), ["maxdisk", "256mb"], b"disk_values"),
        ]
        for name, value, settings, field in kinds:
            servers = [fleet.server(flags=["--disk-dir", disk]), fleet.peer()]
            ask(servers[0], "CONFIG", "SET", "maxmemory", MEMORY, *settings)
            sets = itertools.cycle([line("SET", key, value()) for key in range(VALUES)])
            writes = pipelines(sets.__next__, count=VALUES // PIPELINE)
            yield compare(job, f"`SET` of 2 KB, in a full cache whose values are {name}", servers, writes)
            if b"\n" + field + b":0\r" in ask(servers[0], "INFO", "memory"):
                raise BenchError(f"no value is {name}")
            reads = pipelines(lambda: line("GET", seeded.randrange(VALUES)), count=50)
            yield compare(job, f"`GET` of 2 KB, in a full cache whose values are {name}", servers, reads)
            servers[0].stop()


def for_discovery(job: Job, fleet: Fleet) -> Iterator[Row]:
    """Yields the rows of CLUSTER and SENTINEL."""
    ports = [free_ports(1) for _ in range(3)]
    larder = fleet.server(flags=["--cluster-mode", "yes", "--sentinel-port", ports[0]])
    redis = fleet.peer(flags=["--cluster-enabled", "yes", "--cluster-port", ports[2]])
    ask(redis, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    deadline = time.monotonic() + READY_SECONDS
    while b"cluster_state:ok" not in ask(redis, "CLUSTER", "INFO") and time.monotonic() < deadline:
        time.sleep(0.1)
    config = fleet.folder / "sentinel.conf"
    config.write_text(f"bind {HOST}\nport {ports[1]}\nsentinel monitor mymaster {HOST} {fleet.peer().port} 1\n")
    sentinel = fleet.run("Redis Sentinel", [tool("redis-server"), config, "--sentinel"], ports[1])

    def to_sentinel(server: Server) -> socket.socket:
        return socket.create_connection((HOST, ports[server is sentinel]), timeout=10)

    for rows, peer, connect in ((CLUSTER, redis, None), (SENTINEL, sentinel, to_sentinel)):
        for row in rows:
            requests = itertools.repeat(request(*row.split()))
            yield compare(job, f"`{row}`", [larder, peer], pipelines(requests.__next__, connect))


def of_tools(job: Job, fleet: Fleet) -> Iterator[Row]:
    """Yields the rows of the tools. A row about keys has the time for one key."""
    keys, folder = job.size(10_000, 1_000_000, 1_000_000), fleet.folder
    larder, redis = fleet.server(), fleet.peer(flags=["--enable-debug-command", "yes", "--dbfilename", "tools.rdb"])
    address, cli = f"{HOST}:{larder.port}", [tool("redis-cli"), "-h", HOST, "-p", redis.port]
    ask(redis, "DEBUG", "POPULATE", keys)

    def program(count: int, *argv: object) -> Work:
        def work(_: Server) -> int:
            done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=600)
            if done.returncode != 0:
                raise BenchError(f"{argv[1]}: {done.stderr[-500:]}")
            return count

        return work

    def best(server: Server, work: Work, before: Callable[[], object] = lambda: None) -> float:
        costs = []
        for _ in range(job.rounds()):
            before()
            costs.append(cost(server, work))
        return min(costs)

    def empty(server: Server) -> None:
        ask(server, "FLUSHALL", "SYNC")
        # Memory is freed in the background.
        time.sleep(0.5)

    def ours(count: int, *words: object) -> Work:
        return program(count, fleet.larder, *words)

    saving = best(redis, program(keys, *cli, "SAVE"))
    loading = best(redis, program(keys, *cli, "DEBUG", "RELOAD", "NOSAVE"), lambda: empty(redis))
    imports = ours(keys, "import", folder / "tools.rdb", address)
    yield "`larder import`, beside loading the RDB file", best(larder, imports, lambda: empty(larder)), loading
    yield "`larder export`, beside `SAVE`", best(larder, ours(keys, "export", address, folder / "export.rdb")), saving
    yield "`larder backup`, beside `SAVE`", best(larder, ours(keys, "backup", folder / "backup", address)), saving
    restores = ours(keys, "restore", folder / "backup", address)
    yield "`larder restore`, beside loading the RDB file", best(larder, restores, lambda: empty(larder)), loading
    yield "`larder client PING`, beside redis-cli", best(larder, ours(1, "client", address, "PING")), best(redis, program(1, *cli, "PING"))
    yield "`larder stats`, beside redis-cli with `INFO`", best(larder, ours(1, "stats", address)), best(redis, program(1, *cli, "INFO"))
    by_hand = " ".join(map(str, cli))
    deletes = program(keys, "sh", "-c", f"{by_hand} --scan --count 1000 --pattern 'key:*' | xargs {by_hand} UNLINK")
    yield "`larder purge`, beside redis-cli with `--scan` and `UNLINK`", cost(larder, ours(keys, "purge", "key:*", address)), cost(redis, deletes)


def measure(job: Job) -> list[Row]:
    """Returns all rows, with the worst ratios first."""
    rows: list[Row] = []
    for part in (with_tls, beyond_memory, for_discovery, of_tools):
        say(part.__name__.replace("_", " "))
        with job.fleet() as fleet:
            rows += part(job, fleet)
    return sorted(rows, key=lambda row: -row[1] / row[2])
