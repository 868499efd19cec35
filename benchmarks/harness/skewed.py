"""A load with skewed keys, from `bench-tool skewed`."""

import json
import subprocess
from collections.abc import Sequence

from harness.job import Job
from harness.load import Side, Turn
from harness.servers import HOST, BenchError


def send(job: Job, side: Side, *flags: object, under: Sequence[str] = ()) -> dict[str, float]:
    """Runs the tool, and returns its figures."""
    argv = [str(word) for word in (*under, job.tool(), "skewed", f"{HOST}:{side.port}", *flags)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=600)
    if done.returncode != 0 or not done.stdout:
        raise BenchError(f"the load on {side.name}: {done.stderr.strip()}")
    return dict(json.loads(done.stdout))


def fill(job: Job, side: Side, *flags: object) -> None:
    """Sets each key once."""
    send(job, side, *flags, "--connections", 1, "--pipeline", 100)


def turn(job: Job, side: Side, requests: int, *flags: object) -> Turn:
    """Measures a number of requests."""
    before = side.cpu()
    found = send(job, side, *flags, "--requests", requests)
    side.settle()
    cpu_us = (side.cpu() - before) / requests * 1e6
    return Turn(requests, requests / found["seconds"], cpu_us, found["p50_ms"] * 1000, found["p99_ms"] * 1000, None)
