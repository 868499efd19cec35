"""A throwaway copy of this machine, without its network and its processes. Needs root."""

import os
import subprocess
import sys
import time
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
WORK = Path("/run/test")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def run(*words, **options):
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, f"{words}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def eventually(check, seconds=60, pause=0.2):
    """Repeats a function until its assertions hold."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(pause)


def enter():
    """Runs this program anew in such a copy. All that it starts or installs there ends with it."""
    if sys.argv[-1] != "--entered":
        spaces = ["--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *spaces, sys.executable, "-Bu", *sys.argv, "--entered"])
    assert os.getpid() == 1
    os.environ.clear()
    os.environ["PATH"] = PATH
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
    for name in "etc", "usr", "var":
        upper, work = WORK / name / "upper", WORK / name / "work"
        upper.mkdir(parents=True)
        work.mkdir()
        run("mount", "-t", "overlay", "-o", f"lowerdir=/{name},upperdir={upper},workdir={work}", "overlay", f"/{name}")
    run("ip", "link", "set", "lo", "up")
    os.chdir(WORK)
