"""Counts for each request, to decide between builds. All processes of a shape are added up.

usage: benchmarks/run --only counts [calls] [instructions] [SHAPE...] [LOAD...] [--beside VARIANT]...

calls         system calls, messages (writes to sockets, including replies) and context switches: needs root and `perf`
instructions  outside system calls, by callgrind, with fewer keys and requests

Shapes and loads are those of `--only mixes --help`. The default is all shapes, with `mix` and `set`.
Instructions of `three` are counted only if it is named: under callgrind, servers may be too slow to form a cluster."""

import contextlib
import dataclasses
import functools
import tempfile

from harness import skewed
from harness.job import Job
from harness.load import Side
from harness.servers import BenchError, tool

from suites import costs, mixes
from suites.mixes import SHAPES, Mix, chosen

EVENTS = {"raw_syscalls:sys_enter": "system calls", "sock:sock_send_length": "messages", "context-switches": "context switches"}
# Under callgrind, a server may seem dead for seconds.
PATIENT = ["--standby-timeout", 10_000, "--backend-timeout-ms", 60_000, "--connect-timeout-ms", 60_000]


def count_events(job: Job, side: Side, mix: Mix) -> list[float]:
    """Returns the EVENTS per request."""
    pids = ",".join(str(server.process.pid) for server in side.counted)
    with tempfile.NamedTemporaryFile("r") as out:
        perf = [tool("perf"), "stat", "-x", ",", "-o", out.name, "-e", ",".join(EVENTS), "-p", pids, "--"]
        skewed.send(job, side, *mix.flags(job, side), "--requests", mix.count(job), under=perf)
        found = {cells[2]: cells[0] for line in out if len(cells := line.split(",")) > 2}
    if not all(found.get(event, "").isdigit() for event in EVENTS):
        raise BenchError(f"perf has not counted all events of {side.name}: {found}")
    return [int(found[event]) / mix.count(job) for event in EVENTS]


def calls(job: Job, loads: list[Mix]) -> None:
    """Prints what the kernel counts."""
    print(f"\n| per request | at | {' | '.join(EVENTS.values())} |\n| --- | --- |" + " ---: |" * len(EVENTS))
    with job.fleet() as fleet, contextlib.ExitStack() as stack:
        sides = [side for shape in chosen(job, SHAPES) for side in stack.enter_context(mixes.larders(job, shape))]
        sides += mixes.peers(job, fleet)
        for mix in loads:
            for side in sides:
                mix.fill(job, side)
                side.settle()
                print(f"| {mix.name} | {side.name} | " + " | ".join(f"{it:.3f}" for it in count_events(job, side, mix)) + " |")


def count_instructions(job: Job, side: Side, mix: Mix) -> float:
    """Returns the instructions per request."""
    mix = dataclasses.replace(mix, keys=mix.keys // 10, requests=mix.requests // 5)
    mix.fill(job, side)
    send = functools.partial(skewed.send, job, side, *mix.flags(job, side), "--requests", mix.count(job))
    return float(costs.instructions_during(side.counted, send)) / mix.count(job)


def instructions(job: Job, loads: list[Mix]) -> None:
    """Prints what callgrind counts."""
    print("\n| instructions per request | " + " | ".join(mix.name for mix in loads) + " |\n| --- |" + " ---: |" * len(loads))
    for shape in [shape for shape in SHAPES if shape in job.words] or ["node", "server"]:
        with job.fleet() as fleet, mixes.larders(job, shape, [*costs.callgrind(fleet), "--fair-sched=yes"], PATIENT) as sides:
            for side in sides:
                print(f"| {side.name} | " + " | ".join(f"{count_instructions(job, side, mix):,.0f}" for mix in loads) + " |")


def main(job: Job) -> None:
    """Prints the tables."""
    tables = {"calls": calls, "instructions": instructions}
    loads = mixes.loads(job, tables, ("mix", "set"))
    for name in chosen(job, tables):
        tables[name](job, loads)
