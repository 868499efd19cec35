"""Writes results into README.md and docs/, between the marks `<!-- measured: NAME -->` and `<!-- /measured -->`."""

import os
import re
from pathlib import Path

from harness.servers import ROOT, BenchError

# Blocks that no page has. benchmarks/README.md links to their reports.
REPORT_ONLY = {
    "atomicity", "churn", "collection_waits", "connections", "conversations", "counts", "curve", "elements", "events",
    "expiry", "idle", "io_threads", "membership", "moderation", "moving", "proxies", "statistics", "sweeps", "throughput",
    "transactions", "workers",
}


def find(name: str) -> tuple[Path, re.Match[str]]:
    """Returns the page that has a block, and the place of its text."""
    block = re.compile(rf"(?<=<!-- measured: {name} -->\n)(?:(?!<!--).)*(?=<!-- /measured -->)", re.DOTALL)
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    found = [(page, place) for page in pages for place in block.finditer(page.read_text())]
    if len(found) != 1:
        raise BenchError(f"README.md and docs/ need one <!-- measured: {name} --> ... <!-- /measured -->, not {len(found)}")
    return found[0]


def write(name: str, text: str, report: Path, facts: dict[str, object]) -> None:
    """Replaces a block, and says how it was measured. `report` is the folder of its suite."""
    page, place = find(name)
    folder = os.path.relpath(report, page.parent)
    text = re.sub(r"\]\((\w+\.svg)\)", rf"]({folder}/\1)", text)
    source = (
        f"`benchmarks/run --only {report.name}`, profile `{facts['profile']}`, "
        f"{facts['cores']} cores of {facts['processor']} ([report]({folder}/summary.md))."
    )
    page.write_text(f"{place.string[: place.start()]}{text}\n\n{source}\n{place.string[place.end() :]}")
