"""What a suite is given, and what it returns."""

import contextlib
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from harness.servers import BenchError, Fleet

T = TypeVar("T")


def say(words: str) -> None:
    """Shows progress, on stderr."""
    print(f"{time.strftime('%H:%M:%S')} {words}", file=sys.stderr, flush=True)


@contextlib.contextmanager
def attempt(name: str, failed: list[str]) -> Iterator[None]:
    """Reports a failure and adds its name to `failed`, so that the rest can still be measured."""
    try:
        yield
    except Exception as error:
        say(f"{name} FAILED: {error if isinstance(error, BenchError) else traceback.format_exc()}")
        failed.append(name)


@dataclass(frozen=True)
class Job:
    """One run of a suite."""

    larder: Path
    # These return programs, which they may have to build.
    tool: Callable[[], Path]
    micro: Callable[[], Path]
    fleet: Callable[[], Fleet]
    folder: Path  # For the data and charts of the report.
    parts: set[str]  # What --only has selected.
    words: list[str]  # From the command line; they select cases or sizes.
    smoke: bool
    long: bool
    given_rounds: int | None
    given_seconds: float | None
    variants: list[str]  # From --beside.
    failed: list[str] = field(default_factory=list)  # Parts without which the suite has gone on.

    def size(self, smoke: T, usual: T, long: T) -> T:
        """Returns the value for this length of run."""
        return smoke if self.smoke else long if self.long else usual

    def rounds(self, usual: int = 3) -> int:
        """Returns the number of turns of each side."""
        return self.given_rounds or self.size(1, usual, usual + 4)

    def seconds(self, usual: float) -> float:
        """Returns the length of a turn."""
        return self.given_seconds or usual * self.size(0.2, 1, 3)


@dataclass(frozen=True)
class Result:
    """What a suite found, in Markdown. Charts are linked by the names of their files."""

    blocks: dict[str, str]  # For the report and the docs, by the names of their marks.
    details: str = ""  # Only for the report.
