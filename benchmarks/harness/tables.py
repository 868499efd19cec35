"""Runs a suite that prints its own tables, and keeps them for its summary."""

import contextlib
import io
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Job:
    """What the `main` of such a suite is given."""

    larder: Path
    tool: Callable[[], Path]  # Returns bench-tool, which it may have to build.
    words: list[str]  # From the command line; they select cases or sizes.
    smoke: bool


class Tee(io.StringIO):
    """Keeps text and also shows it at once, as a table takes minutes."""

    def __init__(self) -> None:
        super().__init__()
        self.shown = sys.stdout

    def write(self, text: str) -> int:
        print(text, end="", file=self.shown, flush=True)
        return super().write(text)


def printed(main: Callable[[Job], None], job: Job) -> str:
    """Runs a suite and returns what it printed."""
    with contextlib.redirect_stdout(Tee()) as output:
        main(job)
    return output.getvalue().strip()
