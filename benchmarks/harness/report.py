"""What all reports consist of: tables, CSV files and charts."""

import csv
import functools
import subprocess

from harness.servers import ROOT, BenchError


def paragraphs(*parts):
    """Joins the texts that are not empty."""
    return "\n\n".join(part for part in parts if part)


def number(value):
    """Formats a figure with about three digits."""
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def table(head, rows):
    """Returns a Markdown table. Columns after those that identify a row are right-aligned."""
    names = head.index(None) if None in head else 1
    head = [cell for cell in head if cell is not None]
    lines = [head, ["---" if i < names else "---:" for i in range(len(head))], *rows]
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


def heading(suite, setup):
    """Returns the beginning of a suite's summary."""
    parts = [
        f"# Benchmark: {suite}",
        "Made by `benchmarks/run`; the method is in [Performance](../../../docs/performance.md).",
        "## Setup",
        "\n".join(f"- {name}: {value}" for name, value in setup.items()),
    ]
    return "\n\n".join(parts)


def write_csv(path, columns, rows):
    """Writes these attributes or keys of the rows. Floats have as many digits as are significant."""
    with path.open("w", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(columns)
        for row in rows:
            values = [row[column] if isinstance(row, dict) else getattr(row, column) for column in columns]
            writer.writerow([f"{value:.6g}" if isinstance(value, float) else value for value in values])


@functools.cache
def plotter():
    """Returns a Python that has matplotlib, which it may have to install."""
    script = "set -e; source tests/install.sh; need_venv target/bench-venv benchmarks/harness/requirements.txt >&2"
    if subprocess.run(["bash", "-c", script, "benchmarks/run"], cwd=ROOT).returncode != 0:
        raise BenchError("cannot install matplotlib")
    return ROOT / "target/bench-venv/bin/python"


def draw(folder):
    """Draws the charts for the CSV files in a folder."""
    argv = [plotter(), "-B", "-m", "harness.plot", folder.resolve()]
    done = subprocess.run(argv, cwd=ROOT / "benchmarks", capture_output=True, text=True, timeout=300)
    if done.returncode != 0:
        raise BenchError(f"plot.py failed: {done.stderr.strip()[-600:]}")
