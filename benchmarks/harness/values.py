"""Real cache values, made from public packages that are downloaded under target/."""

import csv
import functools
import json
import random
import re
import subprocess
import zlib
from collections.abc import Callable
from pathlib import Path

from harness.servers import ROOT, BenchError

FOLDER = ROOT / "target" / "benchmark-values"
FRAGMENT_BYTES = 3000


def output(*argv: str) -> str:
    """Runs a program in the folder, and returns what it prints."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    done = subprocess.run(argv, cwd=FOLDER, capture_output=True, text=True)
    if done.returncode != 0:
        raise BenchError(f"{' '.join(argv)} has failed: {done.stderr.strip()}")
    return done.stdout


def compact(record: dict[str, str]) -> bytes:
    """Returns a record as JSON."""
    return json.dumps(record, separators=(",", ":")).encode()


def zip_json() -> list[bytes]:
    """Returns the rows of a table of zip codes."""
    table = FOLDER / "package/data/zipcodes.csv"
    if not table.exists():
        archive = output("npm", "pack", "--silent", "vega-datasets@3.3.1").split()[-1]
        output("tar", "-xzf", archive, str(table.relative_to(FOLDER)))
    return [compact(row) for row in csv.DictReader(table.read_text().splitlines())]


@functools.cache
def deb_json() -> list[bytes]:
    """Returns the records of Debian's package index, without the fields that have addresses."""
    records = []
    for text in output("apt-cache", "dumpavail").split("\n\n"):
        fields = re.findall(r"^(\S+): (.*(?:\n .*)*)", text, re.MULTILINE)
        records.append({name: value for name, value in fields if "@" not in value and "://" not in value})
    if len(records) < 1000:
        raise BenchError("apt knows few packages: run apt-get update")
    return [compact(record) for record in records if record]


def deb_zlib() -> list[bytes]:
    """Returns the same from a client that compresses."""
    return [zlib.compress(value) for value in deb_json()]


def html_fragment() -> list[bytes]:
    """Returns the pages of PostgreSQL's manual, cut at elements."""
    manual: Path = FOLDER / "manual"
    if not manual.exists():
        output("apt-get", "download", "postgresql-doc-15")
        output("dpkg-deb", "-x", str(max(FOLDER.glob("postgresql-doc-15_*.deb"))), str(manual))
    fragments = []
    for page in sorted(manual.rglob("*.html")):
        fragment = b""
        for element in re.split(rb"(?=<(?:div|p|tr|dt)[ >])", page.read_bytes()):
            fragment += element
            if len(fragment) >= FRAGMENT_BYTES:
                fragments.append(fragment)
                fragment = b""
    return fragments


KINDS: dict[str, Callable[[], list[bytes]]] = {
    "zip-json": zip_json,
    "deb-json": deb_json,
    "html-fragment": html_fragment,
    "deb-zlib": deb_zlib,
}


def halves(kind: str) -> tuple[list[bytes], list[bytes]]:
    """Returns two halves of a kind that have no value in common."""
    values = sorted(set(KINDS[kind]()))
    random.Random(1).shuffle(values)
    return values[::2], values[1::2]
