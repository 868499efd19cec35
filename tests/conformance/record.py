#!/usr/bin/env python3
"""Records what the redis-server in PATH replies, Redis 8.8 or Valkey 9.1, for tests/commands/recorded.rs.

    record.py FOLDER

It writes redis/ or valkey/ in that folder: commands.txt from COMMAND, replies.txt from the requests in record.txt, and
for Redis unsupported.txt, with payloads that Larder must refuse.
"""

import contextlib
import shlex
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True

from resp import Connection, Gone, Typed, encode, parse  # noqa: E402
from servers import Server, free_ports, redis_command  # noqa: E402

ESCAPES = {ord("\r"): r"\r", ord("\n"): r"\n", ord("\t"): r"\t", ord("\\"): r"\\", ord('"'): r"\"", ord("'"): r"\'"}


def escaped(data):
    """As by Rust's escape_ascii."""
    return "".join(ESCAPES.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}") for byte in data)


def words(line):
    return [word.replace(r"\n", "\n").encode() for word in shlex.split(line)]


def texts(items):
    return [(item[1] if isinstance(item, Typed) else item).decode() for item in items]


def described(commands):
    for name, arity, flags, first, last, step, categories, tips, specs, subcommands in commands:
        access = ";".join(",".join(texts(spec[spec.index(b"flags") + 1])) for spec in specs)
        facts = [f"arity={arity}", f"keys={first},{last},{step}", f"access={access}", *texts(flags + categories + tips)]
        yield f"{name.decode()}\t{' '.join(facts)}"
        yield from described(subcommands)


def raw_reply(server, request):
    """Unlike Connection.send, this adds no ECHO, which MULTI would queue."""
    server.socket.sendall(encode(request))
    data = b""
    while chunk := server.socket.recv(1 << 16):
        data += chunk
        with contextlib.suppress(ValueError):
            if parse(data, 0)[1] == len(data):
                return data
    raise Gone("the connection was closed")


def record(server):
    """Returns the name of the server, and the lines of each file."""
    peer = "valkey" if b"valkey_version" in server.ask("INFO", "server") else "redis"
    files = {"commands": sorted(described(server.ask("COMMAND"))), "replies": []}
    peers = []
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line.startswith("["):
            peers = line[1:-1].split()
        if not line or line[0] in "[#" or peer not in peers:
            continue
        first, _, rest = line.partition(" ")
        if first == "prepare":
            reply = server.ask(*words(rest))
            assert not repr(reply).startswith("-"), (line, reply)
            continue
        if first == "unsupported":
            files.setdefault(first, []).append(f"{rest}\t{escaped(server.ask('DUMP', rest))}")
            continue
        request = words(line)
        if "PAYLOAD" in line:
            payload = server.ask(*(("FUNCTION", "DUMP") if first == "FUNCTION" else ("DUMP", request[1])))
            request[request.index(b"PAYLOAD")] = payload
            line = line.replace("PAYLOAD", f'"{escaped(payload)}"')
        files["replies"].append(f"{line}\t{escaped(raw_reply(server, request))}")
    return peer, files


def main():
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    port = free_ports(1)
    with tempfile.TemporaryDirectory() as work, Server(redis_command(port), port, Path(work, "log")):
        peer, files = record(Connection(port))
    folder = Path(sys.argv[1], peer)
    folder.mkdir(parents=True, exist_ok=True)
    for name, lines in files.items():
        (folder / f"{name}.txt").write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main()
