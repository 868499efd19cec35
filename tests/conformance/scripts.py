#!/usr/bin/env python3
"""Runs the same scripts on Larder and on redis-server by EVAL, and compares their replies in RESP2 and RESP3.

The redis-server on PATH should be of version 7.4: older ones write numbers and some errors in another way.

The scripts are those of scripts.lua in this directory and of the libraries' unit tests, then random ones until the time is up.
Scripts to which redis-server sends no valid reply are not compared: Larder only has to reply to them. The exit code is 1 if any reply differs.

With --record, it writes the replies of redis-server into scripts.lua instead. tests/protocol/scripts.rs compares Larder's with them.
"""

import argparse
import random
import re
import signal
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True  # No __pycache__ beside the sources.

from comparing import DOUBLE
from expressions import Lua
from resp import Connection, Gone, Typed, encode, parse, show
from servers import BINARY, ROOT, Server, ServerError, free_ports, larder_command, redis_command

sys.setrecursionlimit(100_000)  # Scripts return tables that are nested as deep as Lua allows.

HERE = Path(__file__).resolve().parent
WRITTEN = HERE / "scripts.lua"
# Longer replies are not recorded.
RECORDED_BYTES_MAX = 2000
BATCH = 50
# The requests before each script.
KEYS = [line.removeprefix("--> ") for line in WRITTEN.read_text().splitlines() if line.startswith("--> ")]
PREPARED = b"".join(encode(line.encode().split()) for line in KEYS)
PREPARING = len(KEYS)
# Seeds the random numbers, and defines a function that converts values to text, in a defined order.
TELL = """math.randomseed(7) local function tell(...) local r={} for i=1,select('#',...) do local v=select(i,...) if type(v)=='table' then local t={}
for k,x in pairs(v) do t[#t+1]=tell(k)..'='..tell(x) end table.sort(t) v='{'..table.concat(t,',')..'}'
elseif type(v)=='number' then v=string.format('%.17g',v) else v=type(v)..':'..tostring(v) end r[i]=v end return table.concat(r,' | ') end """.replace("\n", " ")
ENDED = Typed(("-", b"(the server has ended)"))
ADDRESS = re.compile(rb"0x[0-9a-f]{6,}")


def read_own():
    """Returns the scripts of scripts.lua."""
    found = []
    for line in WRITTEN.read_text().splitlines():
        if line.startswith("    "):
            found[-1] += "\n" + line.strip()
        elif not line.startswith("--"):
            found.append(line)
    return found


def read_scripts():
    """Returns the scripts of the files."""
    found = read_own()
    functions, *lines = (line for line in (ROOT / "src/script/libs/cases.lua").read_text().splitlines() if not line.startswith("--"))
    return found + [f"{functions} {line}" for line in lines if line]


def record():
    """Writes the replies of redis-server after each script of scripts.lua."""
    port = free_ports(1)
    with tempfile.TemporaryDirectory() as folder, Server(redis_command(port), port, Path(folder) / "log"):
        replies = []
        for protocol in (2, 3):
            connection = Connection(port)
            connection.ask("HELLO", protocol)
            replies.append([])
            for script in read_own():
                connection.send(PREPARED + encode([b"EVAL", script.encode(), b"1", b"{t}k"]))
                data, end = connection.receive(), 0
                for _ in range(PREPARING):
                    _, end = parse(data, end)
                replies[-1].append(ADDRESS.sub(b"0x", data[end:]))
    lines = [line for line in WRITTEN.read_text().splitlines() if line.startswith(("-- ", "--> "))]
    for script, first, second in zip(read_own(), *replies):
        lines.append(script.replace("\n", "\n    "))
        known = [("--<", first)] if first == second else [("--2<", first), ("--3<", second)]
        for mark, reply in known:
            if len(reply) <= RECORDED_BYTES_MAX:
                text = "".join(chr(byte) if 32 <= byte < 127 and byte != 92 else f"\\x{byte:02x}" for byte in reply)
                lines.append(f"{mark} " + text.replace("\\x0d\\x0a", "\\r\\n").replace("\\x5c", "\\\\"))
    WRITTEN.write_text("\n".join(lines) + "\n")


def without_addresses(reply):
    """Removes the addresses of tables and functions, which always differ, and the digits that redis-server 7.4 does not
    print any more."""
    if isinstance(reply, bytes):
        return DOUBLE.sub(lambda number: repr(float(number[0])).encode(), ADDRESS.sub(b"address", reply))
    if isinstance(reply, list):
        return [without_addresses(item) for item in reply]
    return Typed(map(without_addresses, reply)) if isinstance(reply, Typed) else reply


class Servers:
    """Larder and redis-server."""

    def __init__(self, options, folder):
        self.options, self.folder = options, folder
        self.running, self.connections = [None, None], [None, None]
        self.protocol = 2
        self.ended = 0  # The number of scripts that have crashed redis-server.
        self.connect()

    def connect(self):
        """Connects to both servers, and starts those that are not running."""
        for at, name in enumerate(("larder", "redis")):
            if self.running[at] is None or self.running[at].process.poll() is not None:
                port = free_ports(4)
                command = larder_command(self.options.binary, self.options.target, port) if at == 0 else redis_command(port)
                self.running[at] = Server(command, port, self.folder / f"{name}.log")
            if self.connections[at]:
                self.connections[at].close()
            self.connections[at] = Connection(self.running[at].port)
            self.connections[at].ask("HELLO", self.protocol)

    def stop(self):
        for server in filter(None, self.running):
            server.stop()

    def speak(self, protocol):
        self.protocol = protocol
        for connection in self.connections:
            connection.ask("HELLO", protocol)

    def replies(self, at, scripts):
        """Returns the replies of a server to scripts, or None if it crashes or sends something that is not RESP."""
        connection, found, end = self.connections[at], [], 0
        try:
            connection.send(b"".join(PREPARED + encode([b"EVAL", script.encode(), b"1", b"{t}k"]) for script in scripts))
            data = connection.receive()
            for _ in scripts:
                for _ in range(PREPARING + 1):
                    reply, end = parse(data, end)
                found.append(without_addresses(reply))
        except Gone:
            self.running[at].process.kill()
            self.running[at].process.wait()
            self.connect()
            return None
        return found

    def compare(self, scripts):
        """Returns the scripts whose replies differ, with these replies."""
        mine, theirs = (self.replies(at, scripts) for at in (0, 1))
        if len(scripts) > 1 and (mine is None or theirs is None):
            # One of the scripts has crashed a server.
            return [found for script in scripts for found in self.compare([script])]
        if theirs is None:
            self.ended += 1
        mine = mine or [ENDED]
        theirs = theirs or mine
        return [found for found in zip(scripts, mine, theirs) if found[1] != found[2] or found[1] == ENDED]


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY, help="the larder to test (default: %(default)s)")
    parser.add_argument("--coordinator", dest="target", action="store_const", const="coordinator", default="server", help="test a coordinator with three nodes, not a lone server")
    parser.add_argument("--seconds", type=float, default=60, help="how long (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="the seed of the first batch; the next ones count up (default: random)")
    parser.add_argument("--record", action="store_true", help="write the replies of redis-server into scripts.lua")
    parser.add_argument("--differences", type=int, default=50, help="stop after this many (default: %(default)s)")
    options = parser.parse_args()
    options.binary = options.binary.absolute()
    if not options.record and not options.binary.exists():
        parser.error(f"{options.binary} is not there: cargo build, or --binary")
    return options


def main():
    options = arguments()
    if options.record:
        record()
        return 0
    seed = random.SystemRandom().randrange(10**9) if options.seed is None else options.seed
    work = ROOT / "target/scripts"
    work.mkdir(parents=True, exist_ok=True)
    written = read_scripts()
    written = [written[at : at + BATCH] for at in range(0, len(written), BATCH)]
    differences = count = 0
    print(f"{sum(map(len, written))} scripts, then random ones, first seed {seed}", flush=True)
    with tempfile.TemporaryDirectory(dir=work) as folder:
        servers = Servers(options, Path(folder))
        try:
            deadline = time.monotonic() + options.seconds
            batches = [(protocol, batch, "written") for protocol in (2, 3) for batch in written]
            while differences < options.differences:
                if batches:
                    protocol, scripts, source = batches.pop(0)
                elif time.monotonic() < deadline:
                    lua = Lua(random.Random(seed))
                    protocol, source = lua.random.choice((2, 3)), f"seed {seed}"
                    scripts = [TELL + lua.script() for _ in range(BATCH)]
                    seed += 1
                else:
                    break
                if protocol != servers.protocol:
                    servers.speak(protocol)
                for script, mine, theirs in servers.compare(scripts):
                    differences += 1
                    print(f"\n{source}, RESP{protocol}:\n    {script.removeprefix(TELL)[:2000]}")
                    print(f"  redis-server {show(theirs)[:1000]}\n  larder       {show(mine)[:1000]}", flush=True)
                count += len(scripts)
        finally:
            servers.stop()
    print(f"\n{count} scripts, {differences} differences; redis-server has ended on {servers.ended}")
    return 1 if differences else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # So that the servers are stopped in this case, too.
    try:
        sys.exit(main())
    except ServerError as error:
        sys.exit(f"scripts: {error}")
