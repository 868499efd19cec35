"""The part of the report about the store: tables, CSV files and pictures."""

import csv

from harness.report import number, paragraphs, table, write_csv
from harness.servers import NODE


def worst(figures, benchmark, load, server, what):
    """Returns the value, or the worst of repeated ones; None if there is none."""
    wanted = (benchmark, load, server, what)
    values = [f.value for f in figures if (f.benchmark, f.load, f.server, f.what) == wanted]
    return max(values) if values else None


def loads(figures, benchmark):
    """Returns the loads of a benchmark in order."""
    return list(dict.fromkeys(figure.load for figure in figures if figure.benchmark == benchmark))


def by_load(figures, benchmark, what, title, show=number):
    """Returns a table with a row for each load, and a column for each server."""
    names = list(dict.fromkeys(figure.server for figure in figures if figure.benchmark == benchmark))
    rows = [[load, *(show(worst(figures, benchmark, load, name, what)) for name in names)] for load in loads(figures, benchmark)]
    return table([title, *names], rows)


def uncounted(figures):
    """Returns a sentence about the difference between used_memory and resident memory."""
    found = [f.value for f in figures if (f.benchmark, f.server, f.what) == ("memory", NODE, "uncounted")]
    return f"Larder's resident memory is {min(found):.0f} to {max(found):.0f} MiB above `used_memory`." if found else ""


def blocks(figures):
    """Returns the blocks of the benchmarks that have run."""
    found = {
        "memory": [by_load(figures, "memory", "overhead", "bytes of overhead, by value", "{:.0f}".format), uncounted(figures)],
        "hits": [by_load(figures, "hits", "hit ratio", "hit ratio", "{:.3f}".format)],
        "churn": [
            by_load(figures, "churn", "most resident", "greatest growth of resident memory, MiB"),
            "![Resident memory under a limit while the sizes of values drift](churn.svg)",
        ],
        "expiry": [
            by_load(figures, "expiry", "delay, ms", "delay, ms"),
            "![Delay until an expired key frees its memory](expiry.svg)",
        ],
        "spikes": [by_load(figures, "spikes", "longest, ms", "longest wait, ms")],
    }
    return {name: paragraphs(*parts) for name, parts in found.items() if loads(figures, name)}


def micro_summary(micro):
    """Returns the summary of the micro benchmark."""
    return "\n\n".join(["## What an operation of the store costs, ns", micro_table(micro), "![cost by items](micro.svg)"])


def micro_table(text):
    """Converts the CSV of the micro benchmark to a table with a row per operation and a column per number of items."""
    found = list(csv.DictReader(text.splitlines()))
    sizes = list(dict.fromkeys(row["items"] for row in found))
    head = ["| operation | " + " | ".join(f"{int(size):,}" for size in sizes) + " |", "| --- |" + " ---: |" * len(sizes)]
    body = []
    for name in dict.fromkeys(row["operation"] for row in found):
        cells = {row["items"]: f"{float(row['ns']):.0f}" for row in found if row["operation"] == name}
        body.append(f"| {name} | " + " | ".join(cells.get(size, "") for size in sizes) + " |")
    return "\n".join(head + body)


def write(folder, bench):
    """Writes the CSV files."""
    folder.mkdir(parents=True, exist_ok=True)
    write_csv(folder / "store.csv", "benchmark load server what value".split(), bench.figures)
    if bench.samples:
        write_csv(folder / "churn.csv", "server seconds rss used limit".split(), bench.samples)
    if bench.lags:
        lags = [{"server": name, "ms": lag} for name, some in bench.lags.items() for lag in some[::4]]
        write_csv(folder / "lags.csv", ["server", "ms"], lags)
