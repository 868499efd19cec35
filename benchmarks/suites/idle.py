"""Measures what servers cost while no client uses them: CPU over 20 seconds, and resident memory.

usage: benchmarks/run --only idle

The servers are a node without a cluster, `larder up`, and three nodes with one coordinator and with three that decide
together. All use as many workers as they need, which is the default."""

import tempfile
import time
from pathlib import Path

from harness.servers import BenchError, Fleet
from suites.membership import Cluster

SECONDS = 20
SETTLED_SECONDS = 6  # Three coordinators form their group within 5 s.


def measure(servers):
    """Returns the CPU time of each server, in percent of a core, and its resident memory in MiB."""
    time.sleep(SETTLED_SECONDS)
    began, before = time.monotonic(), [server.cpu() for server in servers]
    time.sleep(SECONDS)
    seconds = time.monotonic() - began
    return [((server.cpu() - cpu) / seconds * 100, server.rss() / 2**20) for server, cpu in zip(servers, before)]


def row(name, found):
    """Prints the means and the highest CPU time of some servers."""
    cpu, memory = zip(*found)
    print(f"| {name} | {sum(cpu) / len(cpu):.2f} | {max(cpu):.2f} | {sum(memory) / len(memory):.1f} |", flush=True)


def main(job):
    """Prints the table."""
    larder = job.larder
    print("| idle | CPU, % of a core | the highest | resident, MiB |\n| --- | ---: | ---: | ---: |")
    with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
        alone, up = measure([fleet.node(), fleet.up()])
        row("a node without a cluster", [alone])
        row("`larder up`", [up])
    for count in (1, 3):
        with tempfile.TemporaryDirectory() as folder, Fleet(larder, Path(folder), 0) as fleet:
            cluster = Cluster(fleet, 3, coordinators=count)
            try:
                found = measure([*cluster.fronts, *cluster.nodes])
                voters = len(cluster.overview()["status"]["group"]["voters"]) if count > 1 else 1
            finally:
                cluster.close()
            if voters != count:
                raise BenchError(f"{voters} of {count} coordinators decide")
            row(f"coordinator of 3 nodes, {'alone' if count == 1 else 'one of three'}", found[:count])
            row(f"node under {count} coordinator{'s'[: count - 1]}", found[count:])
