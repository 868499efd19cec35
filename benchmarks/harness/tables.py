"""Runs a suite that prints its own tables, and keeps them for its summary."""

import contextlib
import io
import sys
from collections.abc import Callable

from harness.job import Job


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
