"""three_servers.py BINARY server FLAG...: runs three `larder server` with standbys as if they were one process.

The suites start one process, wait until it prints "Ready", and stop it with a signal. This script is that process for
a cluster. The servers have the same flags and ports, on 127.0.0.1, 127.0.0.2 and 127.0.0.3. Only the first gets
--unixsocket, and each gets its own folder within --dir. When one server ends, the others are stopped.
"""

import ctypes
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from argparse import ArgumentParser
from contextlib import ExitStack
from pathlib import Path

from resp import Connection

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
PR_SET_PDEATHSIG = 1


def end_with_parent():
    """Keeps a server from running on when this script is killed."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def wait_for_standbys(port, password):
    """Waits until each server has its share of the slots, with a standby in sync."""
    connection = Connection(port)
    if password:
        connection.ask("AUTH", password)
    # The users of a test's --aclfile may not be allowed to ask. That test starts without waiting.
    while not repr(reply := connection.ask("LARDER", "CLUSTER")).startswith(("-NOAUTH", "-NOPERM")):
        report = json.loads(reply) if isinstance(reply, bytes) else {}
        pairs = (report.get("standbys") or {}).get("pairs", [])
        if sum(pair["state"] == "in-sync" and pair["slots"] >= 16384 // len(HOSTS) for pair in pairs) == len(HOSTS):
            break
        time.sleep(0.05)
    connection.close()


def main(stack):
    parser = ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--port", required=True)
    for flag in ("--dir", "--unixsocket", "--requirepass"):
        parser.add_argument(flag)
    options, command = parser.parse_known_args()
    folder = Path(options.dir or stack.enter_context(tempfile.TemporaryDirectory(dir="."))).absolute()
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / "key").exists():
        subprocess.run([command[0], "cluster", "keygen", folder / "key"], check=True, stdout=subprocess.DEVNULL)
    command += ["--port", options.port, "--join", ",".join(HOSTS), "--replicas", "1", "--cluster-key-file", folder / "key"]
    if options.requirepass:
        command += ["--requirepass", options.requirepass]
    servers = []
    for host in HOSTS:
        flags = ["--bind", host, "--dir", folder / host]
        if options.unixsocket and host == HOSTS[0]:
            flags += ["--unixsocket", options.unixsocket]
        server = subprocess.Popen(command + flags, stdout=subprocess.PIPE, preexec_fn=end_with_parent)
        servers.append(server)
        stack.callback(server.wait)
    for server in servers:
        # Without a log, nothing has to survive, and an orderly stop would take seconds to hand the keys over.
        stack.callback(server.terminate if "--appendonly" in command else server.kill)
    if not all(any(b"Ready" in line for line in server.stdout) for server in servers):
        sys.exit("one of the three servers did not start")
    wait_for_standbys(int(options.port), options.requirepass)
    print("Ready", flush=True)
    while os.wait()[0] not in [server.pid for server in servers]:
        pass  # The stand-in for redis-server leaves a child of its own to this process.


def stop(*_):
    # Redis's suite repeats the signal, which must not interrupt the wait for the servers.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, stop)
    with ExitStack() as cleanup:
        main(cleanup)
