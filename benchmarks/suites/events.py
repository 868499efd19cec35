"""Events in a cluster over time: throughput and hit ratio of cache-aside clients while a node joins, one leaves, the
leading coordinator is killed, and a node is killed."""

import sys
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from harness import load
from harness.job import Result, say
from harness.report import paragraphs, table, write_csv
from harness.servers import BenchError
from suites.membership import Clients, Talk, Trial, address, with_clients

COORDINATORS = 3
KEYS, VALUE_BYTES = 300_000, 100
PAUSE = 3  # Seconds between events.
PROBED = 16  # Slots of a killed node that are also probed: few enough to cause no noticeable load.
NAMES = {"join": "a node joins", "leave": "a node leaves", "lead": "the leader is killed", "crash": "a node is killed"}
TITLE = "Throughput and hit ratio while nodes join and leave, the leading coordinator is killed, and a node is killed"


@dataclass
class Bin:
    """What clients have observed in a fraction of a second."""

    nodes: int
    seconds: float
    answered: float  # Per second.
    errors: float  # Per second.
    hit_ratio: float | None  # None if there was no reply to a GET.
    longest_ms: float
    kinds: dict  # Number of errors by their text.


@dataclass
class Mark:
    """An event, from its beginning until the cluster has recovered."""

    nodes: int
    event: str
    began: float
    ended: float


def leader(overview):
    """Returns the address of the leading coordinator, or None if it is unknown."""
    voters = (overview["status"]["group"] or {"voters": []})["voters"]
    return next((voter["address"] for voter in voters if voter["is_leader"] and voter["is_up"]), None)


def has_group(overview):
    """Returns whether all coordinators are voters."""
    group = overview["status"]["group"]
    return leader(overview) and sum(voter["is_voter"] for voter in group["voters"]) == COORDINATORS


class Story(Trial):
    """The events, in a cluster with several coordinators."""

    def lead(self):
        """Kills the leading coordinator."""
        cluster = self.cluster
        old = leader(cluster.overview())
        server = next(front for front in cluster.fronts if address(front) == old)
        cluster.fronts.remove(server)
        cluster.talk.close()
        cluster.front = cluster.fronts[0]
        cluster.talk = Talk(cluster.front.port)
        began, at = time.time(), time.monotonic()
        server.process.kill()
        server.process.wait()
        led = cluster.wait(lambda overview: leader(overview) not in (None, old), "another coordinator to lead")
        self.add("lead", "another leads", (led - at) * 1000)
        self.over("lead", began, at)

    def run(self):
        """Runs all events. The crash is last: its misses go on for long, and would be put down to the next event."""
        for event in (self.join, self.leave, self.lead, self.crash):
            event()


class Events:
    """The measurements."""

    def __init__(self, job):
        self.fleet, self.smoke, self.counts = job.fleet, job.smoke, job.size((2,), (3,), (3, 10))
        self.bins, self.marks = [], []

    def clients(self, cluster):
        """Starts clients of all coordinators, after storing every key."""
        cluster.wait(has_group, "coordinators to decide together")
        keys = KEYS // 100 if self.smoke else KEYS
        load.fill(load.alone(cluster.front), keys, VALUE_BYTES)
        program = [sys.executable, "-B", "-m", "suites.lookaside"]
        ports = [front.port for front in cluster.fronts]
        return Clients(*program, keys, VALUE_BYTES, *ports, cwd=Path(__file__).resolve().parent.parent)

    def through(self, count):
        """Runs the events in a cluster with this number of nodes."""
        trials = []

        def work(cluster):
            pause = 0.2 if self.smoke else PAUSE
            time.sleep(pause)
            trials.append(Story(cluster, 0, pause, PROBED))
            trials[0].run()

        seen = with_clients(self.fleet, self.clients, work, count, "256mb", COORDINATORS)
        zero, length = seen["start_ms"] / 1000, seen["bin_ms"] / 1000
        for at, one in enumerate(seen["bins"]):
            hit_ratio = one["hits"] / one["gets"] if one["gets"] else None
            rates = one["answered"] / length, one["errors"] / length
            self.bins.append(Bin(count, at * length, *rates, hit_ratio, one["longest_us"] / 1000, one["kinds"]))
        self.marks += [Mark(count, NAMES[event], began - zero, end - zero) for event, began, end in trials[0].marks]
        for figure in trials[0].figures:
            say(f"{count} nodes, {figure.event}, {figure.what}: {figure.value:,.4g}")
        say(f"{count} nodes: {sum(one['answered'] for one in seen['bins']):,} answered")

    def run(self):
        """Runs with few and with many nodes."""
        for count in self.counts:
            self.through(count)
        return self


def write(folder, found):
    """Writes the CSV files."""
    folder.mkdir(parents=True, exist_ok=True)
    write_csv(folder / "events.csv", "nodes seconds answered errors hit_ratio longest_ms".split(), found.bins)
    write_csv(folder / "marks.csv", "nodes event began ended".split(), found.marks)


def bins_of(found, mark):
    """Returns what clients observed shortly before an event, until the recovery, and until the next event."""
    mine = [one for one in found.bins if one.nodes == mark.nodes]
    length = mine[1].seconds
    later = min((other.began for other in found.marks if other.nodes == mark.nodes and other.began > mark.began), default=mine[-1].seconds)
    before, during, after = [], [], []
    for one in mine:
        if mark.began - PAUSE / 2 < one.seconds <= mark.began - length:
            before.append(one)
        elif mark.began - length < one.seconds < mark.ended:
            during.append(one)
        elif mark.ended <= one.seconds <= later - length:
            after.append(one)
    return before, during, after


def effects(found):
    """Returns the effects of each event on the clients."""
    rows = []
    for mark in found.marks:
        before, during, after = bins_of(found, mark)
        usual, meanwhile = (sum(one.answered for one in some) / max(len(some), 1) for some in (before, during))
        after = during + after
        rows.append(
            [
                f"{mark.nodes} nodes: {mark.event}",
                f"{mark.ended - mark.began:.1f}",
                f"{meanwhile / usual:.0%}" if usual else "",
                f"{min((one.hit_ratio for one in after if one.hit_ratio is not None), default=0):.1%}",
                f"{max(one.longest_ms for one in after):,.0f}",
                f"{sum(sum(one.kinds.values()) for one in after):,}",
            ]
        )
    head = ["", None, "over after, s", "throughput meanwhile", "lowest hit ratio", "longest wait, ms", "errors"]
    return table(head, rows)


def errors(found):
    """Returns the errors during each event."""
    said = []
    for mark in found.marks:
        _, during, after = bins_of(found, mark)
        kinds = sum((Counter(one.kinds) for one in during + after), Counter())
        said += [f"- {mark.nodes} nodes: {mark.event}: {count:,} times `{kind}`" for kind, count in kinds.items()]
    return "\n".join(["Errors:" if said else "No errors.", "", *said]).strip()


def result(found):
    """Returns the block, and the errors."""
    return Result({"events": paragraphs(f"![{TITLE}](events.svg)", effects(found))}, errors(found))


def check(found):
    """Fails if a value is implausible."""
    if not any(one.answered for one in found.bins) or any((one.hit_ratio or 0) > 1 for one in found.bins):
        raise BenchError("figures of the events that cannot be")
