"""Measures caches that keep values on disk, with the same memory and real values."""

import contextlib
import mmap
import os
import random
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from harness import load, skewed, values
from harness.job import Job, Result, say
from harness.load import Side
from harness.report import paragraphs, table
from harness.servers import HOST, NODE, READY_SECONDS, ROOT, BenchError, Fleet, Server, conda_program, free_ports, tool

from suites.compression import write

EXTSTORE, KVROCKS = "memcached", "Kvrocks 2.14"
# By default, memcached keeps smaller values in memory, reads with one thread, and evicts most keys of a fast fill.
EXTSTORE_OPTIONS = "ext_item_size=256,ext_threads=8,ext_item_age=0,ext_max_sleep=1000,slab_automove_freeratio=0.1,slab_automove_window=3"
KINDS = ("deb-zlib", "deb-json", "html-fragment")
MEMORY_MB = 64
# How many times the values would fill the memory.
SIZES = (1.2, 12)
UNCACHE_SECONDS = 0.05
BLOCK = 4096


def start_larder(fleet: Fleet, folder: Path, disk_mb: int) -> Server:
    """Starts `larder server`."""
    port, members = free_ports(1), f"{HOST}:{free_ports(5, 1000)}"
    limits = ["--maxmemory", f"{MEMORY_MB}mb", "--disk-dir", folder, "--maxdisk", f"{disk_mb}mb", "--save", ""]
    return fleet.run(NODE, [fleet.larder, "server", "--bind", HOST, "--port", port, "--cluster-addr", members, *limits], port)


def start_extstore(fleet: Fleet, folder: Path, disk_mb: int) -> Server:
    """Starts memcached."""
    port, options = free_ports(1), f"ext_path={folder}/extstore:{disk_mb}m,{EXTSTORE_OPTIONS}"
    user = ["-u", "root"] if os.geteuid() == 0 else []
    server = Server(EXTSTORE, [tool("memcached"), "-l", HOST, "-p", port, "-m", MEMORY_MB, "-o", options, *user], port, fleet.folder)
    fleet.servers.append(server)
    server.launch()
    deadline = time.monotonic() + READY_SECONDS
    while not server.answers(b"mn\r\n", b"MN\r\n"):
        if time.monotonic() > deadline:
            raise BenchError(f"memcached does not answer: {server.tail()}")
        time.sleep(0.05)
    return server


def start_kvrocks(fleet: Fleet, folder: Path, _disk_mb: int) -> Server:
    """Starts Kvrocks, whose cache and write buffers share the memory. Like the others, it keeps no log."""
    port = free_ports(1)
    options = {"block_cache_size": MEMORY_MB * 3 // 4, "write_buffer_size": MEMORY_MB // 8, "max_write_buffer_number": 2}
    flags = [word for name, value in (options | {"write_options.disable_wal": "yes"}).items() for word in (f"--rocksdb.{name}", value)]
    return fleet.run(KVROCKS, [conda_program("kvrocks", "2.14.0"), "--bind", HOST, "--port", port, "--dir", folder, *flags], port)


STARTERS = {EXTSTORE: start_extstore, KVROCKS: start_kvrocks, NODE: start_larder}


@contextlib.contextmanager
def uncached(folder: Path) -> Iterator[None]:
    """Keeps the files of a folder out of the page cache, so that a server has only its own memory."""
    is_over = threading.Event()

    def drop() -> None:
        while not is_over.wait(UNCACHE_SECONDS):
            # Larder bypasses the page cache.
            for path in (path for path in folder.rglob("*") if path.suffix != ".cold"):
                with contextlib.suppress(OSError), path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    thread = threading.Thread(target=drop)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def describe(folder: Path) -> str:
    """Returns a sentence about the disk of a folder."""
    argv = ["findmnt", "--noheadings", "--output", "SOURCE,FSTYPE", "--target", str(folder)]
    device, system = subprocess.run(argv, capture_output=True, text=True, check=True).stdout.split()[:2]
    kinds = {"vd": "a virtual disk (virtio)", "xvd": "a virtual disk (Xen)", "nvme": "an NVMe drive", "sd": "a SATA or SCSI drive"}
    kind = next((kind for prefix, kind in kinds.items() if Path(device).name.startswith(prefix)), "an unknown device")
    probe, blocks, times = folder / "probe", 1 << 14, []
    probe.write_bytes(os.urandom(blocks * BLOCK))
    descriptor, buffer = os.open(probe, os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, BLOCK)
    for block in random.sample(range(blocks), 2000):
        began = time.perf_counter()
        os.preadv(descriptor, [buffer], block * BLOCK)
        times.append(time.perf_counter() - began)
    os.close(descriptor)
    return f"The disk was {kind} with {system}, on which a random read of 4 KB takes {statistics.median(times) * 1e6:.0f} µs."


def measure(job: Job, root: Path, kind: str, times: float) -> list[list[str]]:
    """Returns the rows of a kind of values at one size."""
    contents = [value for half in values.halves(kind) for value in half]
    mean, data_mb = statistics.mean(map(len, contents)), times * job.size(MEMORY_MB / 16, MEMORY_MB, 2 * MEMORY_MB)
    count, requests = int(data_mb * 2**20 / mean), job.size(5000, 100_000, 500_000)
    hits, turns, resident = {}, {}, {}
    for name, start in STARTERS.items():
        with tempfile.TemporaryDirectory(dir=root) as folder, job.fleet() as fleet, uncached(Path(folder)):
            # memcached needs some pages of 64 MB.
            server = start(fleet, Path(folder), max(int(3 * data_mb), 512))
            side, protocol = Side(name, server, [server], [server]), ["--memcached"] * (name == EXTSTORE)
            keys = ["--keys", count, "--values", write(fleet.folder / "values", contents), "--aside", *protocol]
            skewed.send(job, side, *keys, "--connections", 1, "--pipeline", 16)
            skewed.send(job, side, *keys, "--requests", 4 * requests, "--pipeline", 16)
            turns[name] = [skewed.turn(job, side, requests, *keys) for _ in range(job.rounds())]
            last = skewed.send(job, side, *keys, "--requests", requests, "--pipeline", 16)
            hits[name], resident[name] = 1 - last["misses"] / last["reads"], server.rss()
    rows = []
    for name, own in turns.items():
        ratios = [load.ratio(own, turns[EXTSTORE], figure) for figure in ("rps", "cpu_us", "p50_us", "p99_us")]
        title = f"{kind}, {count:,}" if name == EXTSTORE else ""
        rows.append([title, name, f"{resident[name] >> 20}", f"{hits[name]:.3f}", *(f"{it:.2f}" for it in ratios)])
        say(" ".join([*rows[-1], f"({statistics.median(turn.rps for turn in own):,.0f} a second)"]))
    return rows


def main(job: Job) -> Result:
    """Returns the table."""
    # The temporary directory may be in memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as root:
        disk = describe(Path(root))
        rows = [row for kind in KINDS for times in SIZES for row in measure(job, Path(root), kind, times)]
    version = subprocess.run([tool("memcached"), "-V"], capture_output=True, text=True, check=True).stdout.strip()
    head = ["values, keys", "server", None, "resident MB", "hit ratio", "rate", "CPU", "median", "p99"]
    return Result({"disk": paragraphs(table(head, rows), f"The last four columns are ratios to {version} with extstore. {disk}")})
