"""Measures how soon servers serve keys, and what they cost while no client uses them.

usage: benchmarks/run --only idle

The servers are a node without a cluster, `larder up`, the peers, three nodes with three coordinators that decide together,
and 20 nodes (in a long run 50) with one."""

import contextlib
import statistics
import time

from harness.servers import PEERS, Fleet
from suites.events import has_group
from suites.membership import Cluster

SINGLE = {"node": Fleet.node, "`larder up`": Fleet.up} | {name: lambda fleet, name=name: fleet.peer(name) for name in PEERS}


def start_ms(job, start):
    """Returns the time from the start of a process until it serves keys."""
    with job.fleet() as fleet:
        began = time.monotonic()
        start(fleet).wait_for_backends()
        return (time.monotonic() - began) * 1000


def measure(job, groups, starts):
    """Prints a row for each group of servers, with their means."""
    time.sleep(job.size(0.2, 4, 6))
    began, before = time.monotonic(), {server: server.cpu() for group in groups.values() for server in group}
    time.sleep(job.size(0.5, 5, 20))
    for name, group in groups.items():
        cpu = statistics.mean(server.cpu() - before[server] for server in group) / (time.monotonic() - began)
        memory = statistics.mean(server.rss() for server in group)
        print(f"| {name} | {cpu * 100:.2f} | {memory / 2**20:.1f} | {starts.get(name, '')} |")


def main(job):
    """Prints the table."""
    starts = {name: round(statistics.median(start_ms(job, it) for _ in range(job.rounds()))) for name, it in SINGLE.items()}
    print("| idle | CPU, % of a core | resident, MiB | serves keys after, ms |\n| --- | ---: | ---: | ---: |")
    with job.fleet() as fleet, contextlib.closing(Cluster(fleet, 3, coordinators=3)) as cluster:
        groups = {name: [start(fleet)] for name, start in SINGLE.items()}
        cluster.wait(has_group, "coordinators to decide together", 0.1)
        measure(job, groups | {"each of 3 coordinators": cluster.fronts, "each of their 3 nodes": cluster.nodes}, starts)
    count = job.size(4, 20, 50)
    with job.fleet() as fleet, contextlib.closing(Cluster(fleet, count)) as cluster:
        measure(job, {f"the coordinator of {count} nodes": cluster.fronts, f"each of its {count} nodes": cluster.nodes}, {})
