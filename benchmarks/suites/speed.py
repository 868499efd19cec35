"""SET and GET, for uniform and for skewed keys: the shapes of Larder beside those of Redis, and a coordinator beside twemproxy."""

import contextlib
import json
import os
import statistics
import subprocess
import time
from collections.abc import Collection, Iterator

from harness import load, shapes, skewed
from harness.job import Job, Result, attempt, say
from harness.load import Load, Side, Turn, median, ratio, ratios
from harness.report import number, paragraphs, table, write_csv
from harness.servers import HOST, PEERS, REDIS, VALKEY, BenchError, Fleet

from suites.membership import Cluster

SHAPES = {"server": "`larder server`", "node": "node", "three": "three, with standbys", "cluster": "coordinator, three nodes"}
REPLICATED, PROXIED = "Redis, replica", "twemproxy, three Redis"
ALONE = [SHAPES["server"], SHAPES["node"], VALKEY]
SEVERAL = [SHAPES["three"], REPLICATED, SHAPES["cluster"], PROXIED]
PARTS = [*SHAPES, "coordinator", "sweeps"]
# This includes the main thread. If possible, a core is left to the load generator.
IO_THREADS = max(2, min(8, len(os.sched_getaffinity(0)) - 1))
THREADED = ", I/O threads"
GAIN = 1.05  # I/O threads count where they improve a figure by this factor; less is noise.
SATURATED = 0.9  # Part of a core from which the load generator limits the throughput.
STORED_BYTES = 100_000_000  # Of all values of a load, at most.
LATENCY = "GET, one connection: median latency"

Row = dict[str, list[Turn]]  # By side.
Rows = dict[str, Row]  # By load.


def pipelined(command: str, *pipelines: int) -> dict[str, Load]:
    """Returns loads with small values."""
    return {f"{command}, {load.depth(it)}": Load(("-t", command), it) for it in pipelines}


def large(name: str, size: int) -> dict[str, Load]:
    """Returns loads with values of a size."""
    return {f"{it} of {name}": Load(("-t", it), 1, value_bytes=size, keys=STORED_BYTES // size) for it in ("SET", "GET")}


SMALL = pipelined("GET", 1, 16) | pipelined("SET", 1, 16)
# By the length of a pipeline: the name of the load, and the requests of a turn.
SKEWED = {it: (f"skewed, {load.depth(it)}", requests) for it, requests in ((1, 25_000), (16, 160_000))}
LARGE = large("100 KB", 100_000)


@contextlib.contextmanager
def servers(fleet: Fleet, parts: Collection[str] = SHAPES) -> Iterator[list[Side]]:
    """Starts these shapes of Larder, and the peers."""
    with contextlib.ExitStack() as stack:
        sides = [load.alone(getattr(fleet, part)(), SHAPES[part]) for part in ("server", "node") if part in parts]
        if "three" in parts:
            sides += [shapes.three_servers(fleet, SHAPES["three"]), shapes.with_replica(fleet, REPLICATED)]
        if "cluster" in parts:
            cluster = stack.enter_context(contextlib.closing(Cluster(fleet, 3, "1gb")))
            sides.append(Side(SHAPES["cluster"], cluster.front, [cluster.front, *cluster.nodes], cluster.nodes))
            sides.append(shapes.behind_twemproxy(fleet, PROXIED))
        for side in sides:
            side.front.wait_for_backends()
        yield [*sides, *(load.alone(fleet.peer(name)) for name in PEERS)]


def measure(job: Job, sides: list[Side], loads: dict[str, Load], rounds: int, seconds: float = 0.4) -> Rows:
    """Runs loads that have the same keys and values."""
    first, rows = next(iter(loads.values())), {}
    for side in sides:
        load.fill(side, first.keys, first.value_bytes)
    for name, asked in loads.items():
        rows[name] = row = load.in_turns(sides, asked, job.rounds(rounds), job.seconds(seconds))
        say(f"{name}: " + "; ".join(f"{side} {number(median(turns))} µs" for side, turns in row.items()))
    for side in sides:
        load.check(side, first.keys, first.value_bytes)
    return rows


def measure_skewed(job: Job, sides: list[Side]) -> Rows:
    """Runs the loads with hot keys."""
    keys, rows = ("--keys", job.size(20_000, 1_000_000, 1_000_000), "--value-bytes", 256), {}
    for side in sides:
        load.fill(side, 0)
        skewed.fill(job, side, *keys)
    for pipeline, (name, usual) in SKEWED.items():
        requests = job.size(usual // 10, usual, 5 * usual)
        rounds = [[skewed.turn(job, side, requests, *keys, "--pipeline", pipeline) for side in sides] for _ in range(1 + job.rounds(5))]
        rows[name] = row = {side.name: [turns[at] for turns in rounds[1:]] for at, side in enumerate(sides)}
        say(f"{name}: " + "; ".join(f"{side} {number(median(turns))} µs" for side, turns in row.items()))
    return rows


def one_connection(job: Job, side: Side) -> Turn:
    """Times one GET after another. redis-benchmark is too coarse for this: its percentiles have steps of 8 µs."""
    argv = [str(job.tool()), "probe", f"{HOST}:{side.front.port}", "--keys", str(load.KEYS)]
    before, seconds = side.cpu(), max(0.2, job.seconds(0.3))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as probe:
        try:
            time.sleep(seconds)
            printed = probe.communicate(timeout=30)[0]
        finally:
            probe.kill()
    if probe.returncode or not (found := json.loads(printed))["count"]:
        raise BenchError(f"probing {side.name} failed")
    count, cpu = found["count"], side.cpu() - before
    side.settle()
    return Turn(count, count / seconds, cpu / count * 1e6, found["p50_ms"] * 1000, found["p99_ms"] * 1000, None)


def compare(job: Job) -> Rows:
    """Measures the rows of the main table. Each peer takes turns without and with I/O threads."""
    with job.fleet() as fleet, servers(fleet, job.parts) as sides:
        sides += [load.alone(fleet.peer(name, flags=["--io-threads", IO_THREADS]), name + THREADED) for name in PEERS]
        rows = measure(job, sides, SMALL, 5)
        rounds = [[one_connection(job, side) for side in sides] for _ in range(job.rounds(5))]
        latency = {side.name: [turns[at] for turns in rounds] for at, side in enumerate(sides)}
        return rows | measure(job, sides, LARGE, 5) | measure_skewed(job, sides) | {LATENCY: latency}


def sweep(job: Job) -> Rows:
    """Measures many connections, and other sizes of values."""
    with job.fleet() as fleet, servers(fleet) as sides:
        counts = job.size([200], [1000], [1000, 5000])
        # Turns are longer, as they include connecting.
        rows = measure(job, sides, {f"GET, {it:,} connections": Load(("-t", "GET"), 1, it) for it in counts}, 3, 0.8)
        for name, size in (("10 KB", 10_000), ("1 MB", 1_000_000)):
            rows |= measure(job, sides, large(name, size), 3, 0.3)
        return rows


def proxies(job: Job) -> Rows:
    """Measures a coordinator and twemproxy over the same servers."""
    key = "key:__rand_int__"
    rows: Rows = {}
    many = {
        "MGET of 100 keys": Load(("MGET", *[key] * 100), 1),
        "MSET of 100 keys": Load(("MSET", *[key, "x" * load.VALUE_BYTES] * 100), 1),
    }
    for count, loads in ((2, pipelined("GET", *load.PIPELINES) | many), (16, pipelined("GET", 1, 16))):
        with job.fleet() as fleet:
            named = {f"{count} servers: {name}": it for name, it in loads.items()}
            rows |= measure(job, load.coordinator(fleet, count), named, 3)
    return rows


def best(row: Row, side: str, figure: str) -> tuple[list[Turn], str]:
    """Returns the turns of a side, or those with I/O threads and a mark if they improve this figure."""
    if threaded := row.get(side + THREADED):
        change = ratio(threaded, row[side], figure)
        if (change if figure == "rps" else 1 / change) > GAIN:
            return threaded, " †"
    return row[side], ""


def saturation(turns: list[Turn]) -> str:
    """Returns a mark if the load generator has limited the throughput."""
    return " \\*" if turns[0].generator_share and median(turns, "generator_share") > SATURATED else ""


def with_notes(text: str) -> str:
    """Explains the marks of a table."""
    notes = {
        "\\*": f"The load generator used over {SATURATED:.0%} of a core, so this is its limit: judge by CPU.",
        "†": f"With `io-threads {IO_THREADS}`, which improved this figure.",
    }
    return str(paragraphs(text, *(f"{mark} {note}" for mark, note in notes.items() if mark in text)))


def measured(rows: Rows, names: list[str]) -> list[str]:
    """Returns those of some sides that were measured."""
    return [name for name in names if name in next(iter(rows.values()))]


def cpu_table(rows: Rows, sides: list[str], has_spread: bool = False) -> str:
    """Returns CPU time, or latency, divided by that of Redis."""
    columns, lines = measured(rows, sides), []
    for name, row in rows.items():
        figure, cells = "p50_us" if name == LATENCY else "cpu_us", []
        redis, redis_mark = best(row, REDIS, figure)
        for turns, mark in (best(row, side, figure) for side in columns):
            found = ratios(turns, redis, figure)
            cells.append(f"{statistics.median(found):.2f}" + f" ({min(found):.2f} to {max(found):.2f})" * has_spread + mark)
        lines.append([name, *cells, number(median(redis, figure)) + redis_mark])
    return with_notes(table([f"server CPU per request, {REDIS} = 1", *columns, f"{REDIS}, µs"], lines))


def throughput_table(rows: Rows) -> str:
    """Returns the requests per second."""
    columns, lines = measured(rows, [REDIS, *ALONE, *SEVERAL]), []
    for name, row in rows.items():
        found = (best(row, side, "rps") for side in columns)
        lines.append([name, *(number(median(turns, "rps") / 1000) + saturation(turns) + mark for turns, mark in found)])
    return with_notes(table(["1,000 requests a second", *columns], lines))


def threads_table(rows: Rows) -> str:
    """Returns what I/O threads change for the peers."""
    columns = [(peer, figure, word) for peer in PEERS for figure, word in (("rps", "throughput"), ("cpu_us", "CPU"))]
    lines = [
        [name, *(f"{ratio(row[peer + THREADED], row[peer], it):.2f}{best(row, peer, it)[1]}" for peer, it, _ in columns)]
        for name, row in rows.items()
    ]
    return str(table([f"`io-threads {IO_THREADS}`, default = 1", *(f"{peer}: {word}" for peer, _, word in columns)], lines))


def proxy_table(rows: Rows) -> str:
    """Returns a coordinator's figures divided by those of twemproxy."""
    lines = []
    for name, row in rows.items():
        ours, theirs = row.values()
        throughput = f"{ratio(ours, theirs, 'rps'):.2f}{saturation(ours) or saturation(theirs)}"
        lines.append([name, throughput, f"{ratio(ours, theirs):.2f}", number(median(theirs))])
    return with_notes(table(["coordinator, twemproxy = 1", "throughput", "CPU per request", "twemproxy, µs"], lines))


def main(job: Job) -> Result:
    """Measures the selected parts."""
    rows: Rows = {}
    blocks: dict[str, str] = {}
    details = ""
    if job.parts & set(SHAPES):
        rows = compare(job)
        loaded = {name: row for name, row in rows.items() if name != LATENCY}
        blocks |= {"cpu": cpu_table(rows, ALONE), "cpu_of_several": cpu_table(rows, SEVERAL)}
        blocks |= {"throughput": throughput_table(loaded), "io_threads": threads_table(loaded)}
    if "sweeps" in job.parts:
        with attempt("sweeps", job.failed):
            rows |= (more := sweep(job))
            blocks["sweeps"] = cpu_table(more, ALONE + SEVERAL)
    if rows:
        details = paragraphs("## Lowest and highest ratios", cpu_table(rows, ALONE + SEVERAL, has_spread=True))
    if "coordinator" in job.parts:
        with attempt("coordinator", job.failed):
            rows |= (more := proxies(job))
            blocks["proxies"] = proxy_table(more)
    raw = [{"load": name, "side": side, **vars(it)} for name, row in rows.items() for side in row for it in row[side]]
    write_csv(job.folder / "raw.csv", ["load", "side", *Turn.__annotations__], raw)
    return Result(blocks, details)
