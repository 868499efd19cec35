"""The cost of the statistics, and the accuracy of the miss-ratio curve."""

import json
import lzma
import struct
from dataclasses import dataclass
from pathlib import Path

from harness import load
from harness.load import Load, redis_benchmark
from harness.report import table, write_csv
from harness.servers import BenchError
from suites import costs, store

WEB = Path(__file__).resolve().parent.parent / "traces" / "web12.trace.xz"
# Disables all statistics, except for the counters of INFO, which are always on.
OFF = {
    "larder node": ["--stats-sample-every", 0, "--stats-curve", "no", "--latency-tracking", "no"],
    "larder coordinator": ["--latency-tracking", "no"],
}
TIMES = (0.5, 1.0, 2.0, 4.0)
ROUNDS = 5
TITLES = {
    "instructions": "Instructions a request outside system calls (callgrind), statistics on and off",
    "cpu": f"Server CPU a request, microseconds, pipeline 64, statistics on and off (median of {ROUNDS} turns)",
    "curve": "Hit ratio at multiples of the memory: what the miss-ratio curve of one node says, and one exact LRU, simulated",
}


@dataclass
class Figure:
    """A measured value."""

    kind: str
    load: str
    what: str
    value: float


class Insight:
    """The measurements. Each adds values."""

    def __init__(self, fleet, smoke, say):
        self.fleet, self.smoke, self.say = fleet, smoke, say
        self.figures = []

    def add(self, *fields):
        """Adds a value."""
        self.figures.append(Figure(*fields))

    def pair(self, fleet, name, under=()):
        """Starts the same server with and without statistics."""
        for how, flags in (("on", ()), ("off", OFF[name])):
            if name == "larder node":
                yield how, fleet.node(f"{name} {how}", under=under, flags=flags)
            else:
                yield how, fleet.coordinator([fleet.node(f"node {how}")], under=under, flags=flags)

    def instructions(self):
        """Counts instructions with callgrind, whose results are reproducible."""
        requests = 3_200 if self.smoke else 50_000
        for name in OFF:
            with self.fleet() as fleet:
                for how, server in self.pair(fleet, name, costs.callgrind(fleet)):
                    server.wait_for_backends()
                    redis_benchmark(server.port, Load(("-t", "set"), 16, keys=20_000), requests, 300)
                    for pipeline in (16, 64):
                        for command in load.COMMANDS:
                            asked = Load(("-t", command), pipeline, keys=20_000)
                            each = costs.count_instructions(server, asked, requests)
                            self.add("instructions", f"{name}, {command}, pipeline {pipeline}", how, each)
        self.compare("instructions")

    def cpu(self):
        """Measures CPU time, which includes contention and clock readings that callgrind does not see."""
        for name in OFF:
            with self.fleet() as fleet:
                sides = list(self.pair(fleet, name))
                for command in load.COMMANDS:
                    used = {how: [] for how, _ in sides}
                    for _ in range(1 if self.smoke else ROUNDS):
                        for how, server in sides:
                            requests = 32_000 if self.smoke else 2_000_000
                            before = server.cpu()
                            redis_benchmark(server.port, Load(("-t", command), 64), requests, 300)
                            used[how].append((server.cpu() - before) / requests * 1e6)
                    for how, each in used.items():
                        self.add("cpu", f"{name}, {command}", how, sorted(each)[len(each) // 2])
        self.compare("cpu")

    def compare(self, kind):
        """Adds the additional cost of statistics."""
        mine = [figure for figure in self.figures if figure.kind == kind]
        values = {(figure.load, figure.what): figure.value for figure in mine}
        for name in dict.fromkeys(figure.load for figure in mine):
            on, off = values[name, "on"], values[name, "off"]
            if off > 0:  # A short run may take no measurable time.
                self.add(kind, name, "more, %", (on / off - 1) * 100)
                self.say(f"statistics, {kind}, {name}: {on:.2f} on, {off:.2f} off, {(on / off - 1) * 100:+.1f} %")

    def curve(self):
        """Compares the curve of a node after cache-aside loads with exact simulations."""
        for name, budget, together, ids, sizes in curve_loads(20 if self.smoke else 1):
            with self.fleet() as fleet, store.Client(fleet.node().port) as client:
                client.ask("CONFIG", "SET", "maxmemory", client.used() + budget)
                store.look_aside(client, together, ids, sizes)
                report = json.loads(client.ask("LARDER", "STATS", "JSON", "curve"))
            points = {point["times"]: point["hit_ratio"] for point in report["curve"]["points"]}
            for times in TIMES:
                if times not in points:
                    raise BenchError(f"the curve has no point at {times} times the memory: {points}")
                exact = store.simulated(int(budget * times), together, ids, sizes)
                self.add("curve", name, f"{times:g}x", points[times])
                self.add("curve", f"{name}, exact", f"{times:g}x", exact)
            shown = ", ".join(f"{figure.what} {figure.value:.3f}" for figure in self.figures[-2 * len(TIMES) :])
            self.say(f"curve of {name}, said and exact: {shown}")

    def run(self):
        """Runs all measurements."""
        self.instructions()
        self.cpu()
        self.curve()
        return self.figures


def curve_loads(part):
    """Returns the loads for hit ratios under LRU, and a trace of the pages of a shop."""
    yield from store.hit_loads(part)
    with lzma.open(WEB) as file:
        ids = [key for (key,) in struct.iter_unpack(">I", file.read())]
    # A node samples one key in 32, and needs a hundred reads of these for a curve.
    yield "web12", store.MIB // 2, 1, ids[: len(ids) // min(part, 4)], lambda _: 128


def write(folder, figures):
    """Writes the values as CSV."""
    if figures:
        folder.mkdir(parents=True, exist_ok=True)
        write_csv(folder / "insight.csv", "kind load what value".split(), figures)


def summary(figures):
    """Returns a table for each kind of value."""
    parts = ["## What statistics cost, and how true they are"] if figures else []
    for kind, title in TITLES.items():
        mine = [figure for figure in figures if figure.kind == kind]
        columns = list(dict.fromkeys(figure.what for figure in mine))
        rows = {}
        for figure in mine:
            digits = ",.0f" if kind == "instructions" and figure.what in ("on", "off") else ".3f"
            rows.setdefault(figure.load, {})[figure.what] = format(figure.value, digits)
        lines = [[name, *(cells.get(column, "") for column in columns)] for name, cells in rows.items()]
        if lines:
            parts += [f"### {title}", table(["", None, *columns], lines)]
    return "\n\n".join(parts)
