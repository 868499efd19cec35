"""Forms a cluster in three zones, fills it, loses a zone, restarts the servers in turn, and starves them of CPU.

usage: benchmarks/run --only large [SERVERS...]

Each machine is a `larder server --replicas 1` at an address of the loopback network, so all share the cores of this one.
The voters get precedence, which needs root: a fair share would be a hundredth of what a leader has on its own machine.
By default, 3 and 18 servers run. --long adds 30, which overload two slow cores."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness.job import Job
from harness.servers import BenchError, request

from suites.rolling import BATCH, METRICS_PORT, PORT, REPLY_SECONDS, VALUE_BYTES, for_each, health, wait, write
from suites.standbys import Refusal, ask, cluster_key, connect

ZONES, MEGABYTES, IDLE_SECONDS = 3, 10, 15
STARVED_SECONDS, STARVED_SHARE = 20, 0.05
VOTER_NICENESS, LOOK_SECONDS = -19, 0.4


class Cluster:
    """The servers, which end with `stack`. The first three are in one zone, if there are enough."""

    def __init__(self, stack: contextlib.ExitStack, larder: Path, folder: Path, count: int) -> None:
        self.stack, self.folder = stack, folder
        self.hosts = [f"127.77.0.{number + 1}" for number in range(count)]
        self.argv = [larder, "server", *cluster_key(larder, folder), "--join", ",".join(self.hosts[:3])]
        self.argv += ["--replicas", 1, "--maxmemory", f"{MEGABYTES}mb"]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # Clients use the last server, whose zone never fails.
        self.address = f"{self.hosts[-1]}:{PORT}"

    def zone(self, at: int) -> int:
        """Returns the zone of a server."""
        return at * ZONES // len(self.hosts)

    def start(self, *servers: int) -> None:
        """Starts servers, and waits until any zone may fail."""
        for at in servers:
            self.launch(at)
        wait("the cluster to settle", self.is_settled)

    def launch(self, at: int) -> None:
        """Starts a server."""
        host = self.hosts[at]
        own = ["--bind", host, "--dir", host, "--zone", f"z{self.zone(at)}", "--metrics", f"{host}:{METRICS_PORT}"]
        with (self.folder / f"{host}.log").open("ab") as log:
            process = subprocess.Popen([str(word) for word in self.argv + own], cwd=self.folder, stdout=log, stderr=log)
        self.processes[at] = self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def look(self) -> Any:
        """Returns the status, and gives precedence to the voters in it, or else to the founders."""
        time.sleep(LOOK_SECONDS)
        overview = json.loads(ask(self.address, "LARDER CLUSTER"))
        group = (overview["status"] or {}).get("group") or {}
        voters = [it["address"].partition(":")[0] for it in group.get("voters", [])] or self.hosts[:3]
        for at, process in self.processes.items():
            with contextlib.suppress(OSError):
                for thread in Path(f"/proc/{process.pid}/task").iterdir():
                    os.setpriority(os.PRIO_PROCESS, int(thread.name), VOTER_NICENESS * (self.hosts[at] in voters))
        return overview

    def is_settled(self) -> bool:
        """Returns whether each server has an owner with its share, and any zone may fail."""
        overview = self.look()
        even = sum(it["state"] == "up" and it["owners"] == 1 and it["slots"] > 0 for it in overview["machines"])
        return bool(even == len(self.hosts) and not overview["status"]["planned"] and overview["may_fail"]["zones"])

    def count_keys(self) -> int:
        """Returns the number of keys, as soon as all nodes answer."""
        counts: list[int] = []

        def count() -> bool:
            with contextlib.suppress(Refusal):
                counts.append(int(ask(self.address, "DBSIZE")))
            return bool(counts)

        wait("all nodes", count)
        return counts[0]

    def cpu_seconds(self) -> list[float]:
        """Returns the CPU time of each server's running threads."""
        threads = (Path(f"/proc/{process.pid}/task").glob("*/schedstat") for process in self.processes.values())
        return [sum(map(read_seconds, paths)) for paths in threads]

    def restart_each(self) -> None:
        """Restarts each server as soon as /healthz of the last is 200."""
        for at in range(len(self.hosts)):
            self.restart(at)
        self.start()

    def restart(self, at: int) -> None:
        """Restarts a server."""
        self.processes[at].terminate()
        if self.processes[at].wait(10 * REPLY_SECONDS):
            raise BenchError(f"{self.hosts[at]} has failed to stop")
        self.launch(at)
        wait("/healthz", lambda: self.look() and health(self.hosts[at]) is not None)

    def starve(self) -> None:
        """Lets the servers run for only a small share of each half second, as a CPU limit does."""
        for _ in range(2 * STARVED_SECONDS):
            for sent, share in ((signal.SIGSTOP, 1 - STARVED_SHARE), (signal.SIGCONT, STARVED_SHARE)):
                for process in self.processes.values():
                    process.send_signal(sent)
                time.sleep(share / 2)


def read_seconds(path: Path) -> float:
    """Returns the CPU time of a thread, or 0 if it has ended."""
    with contextlib.suppress(OSError):
        return int(path.read_text().split()[0]) / 1e9
    return 0


def tcp_counters() -> dict[str, int]:
    """Returns the kernel's counters of TCP."""
    names, values = (line.split()[1:] for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Tcp:"))
    return dict(zip(names, map(int, values), strict=True))


def timed(work: Callable[[], object]) -> str:
    """Returns how long something takes."""
    began = time.monotonic()
    work()
    took = f"{time.monotonic() - began:.0f} s"
    print(f"a step took {took}", file=sys.stderr)
    return took


def idle(cluster: Cluster) -> dict[str, str]:
    """Returns what an idle server costs."""
    time.sleep(IDLE_SECONDS)
    count, cpu, tcp = len(cluster.hosts), cluster.cpu_seconds(), tcp_counters()
    time.sleep(IDLE_SECONDS)
    shares = [100 * (now - then) / IDLE_SECONDS for now, then in zip(cluster.cpu_seconds(), cpu, strict=True)]
    packets = (tcp_counters()["OutSegs"] - tcp["OutSegs"]) / IDLE_SECONDS
    return {
        "idle: share of a core, mean of the servers": f"{sum(shares) / count:.1f} %",
        "idle: share of a core, busiest server": f"{max(shares):.1f} %",
        "idle: packets that a server sends each second": f"{packets / count:,.0f}",
        "idle: connections of a server": f"{tcp['CurrEstab'] / count:,.0f}",
    }


def lose_zone(cluster: Cluster, keys: range) -> dict[str, str]:
    """Kills a zone while a client writes to all nodes, and starts it again."""
    lost = [at for at in cluster.processes if cluster.zone(at) == 0]
    with connect(cluster.address, REPLY_SECONDS) as sock, sock.makefile("rb") as lines:
        for at in lost:
            cluster.processes[at].kill()
        began = time.monotonic()
        sock.sendall(b"".join(map(write, keys[-BATCH:])))
        errors = sum(lines.readline() != b"+OK\r\n" for _ in range(BATCH))
    return {
        "a zone is killed: pause of a client": f"{time.monotonic() - began:.1f} s",
        "a zone is killed: errors": f"{errors:,}",
        "the zone returns, until any zone may fail": timed(lambda: cluster.start(*lost)),
    }


def measure(cluster: Cluster) -> dict[str, str]:
    """Returns the cells for one size."""
    count = len(cluster.hosts)
    cells = {"all start, until any zone may fail": timed(lambda: cluster.start(*range(count)))}
    wait("the servers", lambda: all(health(host) for host in cluster.hosts))
    cells |= idle(cluster)
    keys = range(count * (MEGABYTES << 20) // VALUE_BYTES)
    for_each(keys, write, cluster.address)
    # Later writes must have no reason to evict.
    for_each(keys[:-BATCH:50], lambda key: request("DEL", f"{key:09}"), cluster.address)
    cluster.start()
    before = cluster.count_keys()
    cells |= lose_zone(cluster, keys)
    cells["all restart in turn"] = timed(cluster.restart_each)
    cluster.starve()
    cells["after starving, until any zone may fail"] = timed(cluster.start)
    return cells | {"keys": f"{before:,}", "keys lost in all this": f"{before - cluster.count_keys():,}"}


def main(job: Job) -> None:
    """Prints the table."""
    if not all(word.isdigit() and int(word) in range(ZONES, 250, ZONES) for word in job.words):
        raise BenchError("give each number of servers as a multiple of 3, below 250")
    counts, columns = [int(word) for word in job.words] or job.size([3], [3, 18], [3, 18, 30]), []
    for count in counts:
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            columns.append(measure(Cluster(stack, job.larder, Path(folder), count)))
    print(f"\n| servers | {' | '.join(map(str, counts))} |\n| --- {'| ---: ' * len(counts)}|")
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column[name] for column in columns)} |")
