"""The cost of the statistics, and the accuracy of the miss-ratio curve."""

import json
import lzma
import struct
from pathlib import Path

from harness import load
from harness.job import Result
from harness.load import Load
from harness.report import table
from harness.servers import BenchError
from suites import costs, store

WEB = Path(__file__).resolve().parent.parent / "traces" / "web12.trace.xz"
# Disables all statistics, except for the counters of INFO, which are always on.
OFF = {
    "node": ["--stats-sample-every", 0, "--stats-curve", "no", "--latency-tracking", "no"],
    "coordinator": ["--latency-tracking", "no"],
}
TIMES = (0.5, 1.0, 2.0, 4.0)
KEYS = 20_000


def count(job, role, flags):
    """Returns the instructions of a SET and of a GET."""
    with job.fleet() as fleet:
        options = {"under": costs.callgrind(fleet), "flags": flags, "workers": 1}
        server = fleet.node(**options) if role == "node" else fleet.coordinator([fleet.node()], **options)
        server.wait_for_backends()
        load.fill(load.alone(server), KEYS)
        requests = job.size(3_200, 48_000, 480_000)
        return [costs.count_instructions(server, Load(("-t", it), 16, keys=KEYS), requests) for it in load.COMMANDS]


def instructions(job):
    """Returns the table of the cost, which is too small to show in CPU time."""
    rows = []
    for role, flags in OFF.items():
        for command, on, off in zip(load.COMMANDS, count(job, role, ()), count(job, role, flags)):
            rows.append([f"{role}, {command.upper()}", f"{on:,.0f}", f"{off:,.0f}", f"{on / off - 1:+.1%}"])
    return table(["instructions per request", "statistics on", "off", "difference"], rows)


def curve(job):
    """Returns a table of the curve of a node after cache-aside loads, and of exact simulations."""
    rows = []
    for name, budget, together, ids, sizes in curve_loads(20 if job.smoke else 1, job.long):
        with job.fleet() as fleet, store.Client(fleet.node().port) as client:
            client.ask("CONFIG", "SET", "maxmemory", client.used() + budget)
            store.look_aside(client, together, ids, sizes)
            report = json.loads(client.ask("LARDER", "STATS", "JSON", "curve"))
        points = {point["times"]: point["hit_ratio"] for point in report["curve"]["points"]}
        if missing := set(TIMES) - set(points):
            raise BenchError(f"the curve has no point at {min(missing)} times the memory: {points}")
        rows.append([name, *(f"{points[it]:.3f} ({store.simulated(int(budget * it), together, ids, sizes):.3f})" for it in TIMES)])
    return table(["hit ratio: estimated (exact)", *(f"memory × {times:g}" for times in TIMES)], rows)


def curve_loads(part, unbatched):
    """Returns the loads for hit ratios under LRU, and a trace of the pages of a shop."""
    yield from store.hit_loads(part, unbatched)
    with lzma.open(WEB) as file:
        ids = [key for (key,) in struct.iter_unpack(">I", file.read())]
    # A node samples one key in 32, and needs a hundred reads of these for a curve.
    yield "web12", store.MIB // 2, 1, ids[: len(ids) // min(part, 4)], lambda _: 128


def main(job):
    """Measures both."""
    return Result({"statistics": instructions(job), "curve": curve(job)})
