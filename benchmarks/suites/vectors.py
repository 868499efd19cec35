"""Measures exact vector search on a lone server, beside the flat index of faiss."""

import json
import subprocess

from harness.job import Job, Result, say
from harness.report import table
from harness.servers import ROOT, BenchError

VENV = "target/vectors-venv"
COLUMNS = ["entries", "faiss, queries/s", "Larder, queries/s", "time as a ratio", "faiss, bytes each", "Larder, bytes each"]


def main(job: Job) -> Result:
    """Returns the table. A program of its own measures each row, since it needs packages that no other suite does."""
    install = f"set -e; source tests/install.sh; need_venv {VENV} benchmarks/harness/vectors.txt >&2"
    if subprocess.run(["bash", "-c", install, "benchmarks/run"], cwd=ROOT).returncode != 0:
        raise BenchError("cannot install faiss and onnxruntime")
    sizes, rows = [1000] if job.smoke else [10_000, 100_000], []
    for entries in sizes:
        with job.fleet() as fleet:
            argv = [ROOT / VENV / "bin/python", "-B", "-m", "harness.nearest", fleet.server().port, entries, max(sizes), job.rounds()]
            done = subprocess.run(list(map(str, argv)), cwd=ROOT / "benchmarks", stdout=subprocess.PIPE, text=True)
        if done.returncode != 0:
            raise BenchError("harness/nearest.py has failed")
        rows.append(json.loads(done.stdout.splitlines()[-1]))
        say(" ".join(rows[-1]))
    return Result({"vectors": str(table(COLUMNS, rows))})
