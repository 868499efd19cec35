"""The part of the report about the store: tables, CSV files and pictures."""

import csv
import subprocess
import sys
from pathlib import Path

from harness.servers import BenchError
from suites.store import SIMULATED

BEGIN, END = "<!-- store -->", "<!-- /store -->"
NODE, REDIS, BARE = "larder node", "redis-server", "bare server"
TITLES = {
    "memory": "Memory overhead of an item beside its key and value, bytes",
    "hits": "Hit ratio at the same memory",
    "churn": "Resident memory under a limit while value sizes drift, MiB",
    "expiry": "Delay until an expired key frees its memory, ms",
    "spikes": "Longest wait for a GET during heavy work, ms",
}
PREFIXES = {
    "memory": "overhead, bytes, item of 16 + ",
    "hits": "hit ratio, ",
    "churn": "resident MiB, ",
    "expiry": "memory of expired keys freed, delay in ms, ",
    "spikes": "longest wait, ms, ",
}
BUSY = (
    "In batches of fifty, a quarter of the requests of *orm-busy* repeat a key of their batch before its first miss has been "
    "set. That lowers every hit ratio, including that of the exact LRU."
)
PICTURES = {"memory": "memory", "hits": "hits", "churn": "churn", "expiry": "expiry", "spikes": "waits"}


def worst(figures, benchmark, load, server, what):
    """Returns the value, or the worst of repeated ones; None if there is none."""
    wanted = (benchmark, load, server, what)
    values = [f.value for f in figures if (f.benchmark, f.load, f.server, f.what) == wanted]
    return max(values) if values else None


def loads(figures, benchmark):
    """Returns the loads of a benchmark in order."""
    return list(dict.fromkeys(figure.load for figure in figures if figure.benchmark == benchmark))


def cell(value, digits=3):
    """Formats a number, or returns an empty text."""
    return "" if value is None else f"{value:,.{digits}g}" if value < 1000 else f"{value:,.0f}"


def lines(figures, benchmark):
    """Returns (what, Larder, peer) for each line of a benchmark."""
    found = []
    for load in loads(figures, benchmark):
        def value(server, what, load=load):
            return worst(figures, benchmark, load, server, what)

        if benchmark == "memory":
            found.append((load, cell(value(NODE, "overhead")), cell(value(REDIS, "overhead"))))
        elif benchmark == "hits":
            peer = cell(value(f"{REDIS}, allkeys-lru", "hit ratio"), 4)
            found.append((f"{load}, allkeys-lru", cell(value(f"{NODE}, allkeys-lru", "hit ratio"), 4), peer))
            scan_resistant = cell(value(f"{NODE}, allkeys-s3fifo", "hit ratio"), 4)
            found.append((f"{load}, allkeys-s3fifo", scan_resistant, peer))
            found.append((f"{load}, {SIMULATED}", cell(value(SIMULATED, "hit ratio"), 4), ""))
        elif benchmark == "churn":
            words = f"{load}, limit {value(NODE, 'limit'):.0f}: most resident"
            found.append((words, cell(value(NODE, "most resident")), cell(value(REDIS, "most resident"))))
        elif benchmark == "expiry":
            for what in ("p50, ms", "p99, ms", "longest, ms"):
                peer = cell(value(REDIS, what))
                found.append((f"{load}: {what.removesuffix(', ms')}", cell(value(NODE, what)), peer))
        elif benchmark == "spikes":
            floor = value(BARE, "longest, ms")
            words = f"{load} (machine alone: {cell(floor)})"
            found.append((words, cell(value(NODE, "longest, ms")), cell(value(REDIS, "longest, ms"))))
    return found


def table(figures, benchmarks):
    """Returns a Markdown table of some benchmarks."""
    head = ["| | Larder | redis-server |", "| --- | ---: | ---: |"]
    body = []
    for name in benchmarks:
        prefix = PREFIXES[name] if len(benchmarks) > 1 else ""
        body += [f"| {prefix}{' | '.join(line)} |" for line in lines(figures, name)]
    return "\n".join(head + body)


def uncounted(figures):
    """Returns a sentence about the difference between used_memory and resident memory."""
    found = [f.value for f in figures if (f.benchmark, f.server, f.what) == ("memory", NODE, "uncounted")]
    return f"Resident memory is {min(found):.0f} to {max(found):.0f} MiB above `used_memory`." if found else ""


def summary(figures):
    """Returns the sections of the summary."""
    parts = []
    for name, title in TITLES.items():
        if loads(figures, name):
            parts += [f"## {title}", table(figures, [name]), f"![{title}]({PICTURES[name]}.svg)"]
            parts += {"memory": [uncounted(figures)], "hits": [BUSY]}.get(name, [])
    return "\n\n".join(parts)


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


def page(figures, folder):
    """Returns the part for docs/performance.md."""
    pictures = "\n".join(f"![{TITLES[name]}]({folder}/{PICTURES[name]}.svg)" for name in TITLES if loads(figures, name))
    return "\n\n".join([table(figures, TITLES), BUSY, uncounted(figures), pictures])


def write(folder, bench):
    """Writes the CSV files."""
    folder.mkdir(parents=True, exist_ok=True)
    write_csv(folder / "store.csv", "benchmark load server what value".split(), map(vars, bench.figures))
    # Four samples per second are enough for a picture.
    if bench.samples:
        write_csv(folder / "churn.csv", "server seconds rss used limit".split(), map(vars, bench.samples[::3]))
    if bench.lags:
        lags = [{"server": name, "ms": lag} for name, some in bench.lags.items() for lag in some[::4]]
        write_csv(folder / "lags.csv", ["server", "ms"], lags)


def write_csv(path, columns, rows):
    """Writes dictionaries. Floats have as many digits as are significant."""
    with path.open("w", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(columns)
        for row in rows:
            values = [row[column] for column in columns]
            writer.writerow([f"{value:.5g}" if isinstance(value, float) else value for value in values])


def draw(folder, root):
    """Draws the pictures, in an environment with the required packages."""
    here = Path(__file__).resolve().parent
    venv, wanted = root / "target" / "bench-venv", (here / "requirements.txt").read_text()
    made = venv / "made"
    if not made.exists() or made.read_text() != wanted:
        for argv in (
            [sys.executable, "-m", "venv", "--clear", venv],
            [venv / "bin" / "pip", "install", "--quiet", "--disable-pip-version-check", "-r", here / "requirements.txt"],
        ):
            done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=600)
            if done.returncode != 0:
                raise BenchError(f"{argv[0]} failed: {(done.stdout + done.stderr).strip()[-400:]}")
        made.write_text(wanted)
    argv = [str(venv / "bin" / "python"), str(here / "plot.py"), str(folder)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=300)
    if done.returncode != 0:
        raise BenchError(f"plot.py failed: {done.stderr.strip()[-600:]}")
