#!/usr/bin/env python3
"""Compares Larder with the redis-server in PATH on requests that are generated from that server's own COMMAND DOCS.

Unlike `differential`, whose table we write, this finds options that a new release of Redis has added. Each request runs
on the same few keys, in a transaction so that it does not block. Options come in the documented order or in another.
Commands and options that Larder lacks must be named in docs/commands.md.
"""

import argparse
import random
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from comparing import content, everything, kind, same, type_of, unsigned, without_times
from resp import Connection, encode, parse, show
from servers import BINARY, ROOT, Server, free_ports, larder_command, redis_command

KEYS = {
    "string": [b"text", b"number"],
    "bitmap": [b"text", b"number"],
    "hyperloglog": [b"hll"],
    "list": [b"list"],
    "set": [b"set", b"set2"],
    "hash": [b"hash"],
    "sorted-set": [b"zset", b"zset2", b"lex", b"set"],
    "geo": [b"geo"],
    "stream": [b"stream"],
}
KEYS["generic"] = sorted({key for keys in KEYS.values() for key in keys})
FIXTURE = """FLUSHALL; SET text a; SET number 2 EX 5000; PFADD hll a b; RPUSH list a b 1 2 a; SADD set a b 1; SADD set2 a 2;
    HSET hash a 1 b x 1 2; HEXPIRE hash 5000 FIELDS 1 b; ZADD zset 1 a 2 b 3 1; ZADD zset2 5 a 0 2; GEOADD geo 1 2 a 2 1 b;
    ZADD lex 0 a 0 b 0 1; XADD stream 1 a 1; XADD stream 2 a 2; XADD stream 3 a 3; XGROUP CREATE stream a 0;
    XREADGROUP GROUP a a COUNT 2 STREAMS stream >"""
FIXTURE = b"".join(encode(line.encode().split()) for line in FIXTURE.split(";"))
VALUES = {
    "string": "a a a b 1 2 0",
    "pattern": "* a* #",
    "integer": "0 1 1 2 3 -1 100000",
    "double": "0 1 1.5 -2 200",
    "unix-time": "1 4102444800 4102444800000",
}
# Values for arguments whose type says too little. No TTL ends while it is compared.
BY_NAME = {
    "seconds|milliseconds|ttl": "0 -1 100000 9000000",
    "id|ID|last-id|lastid|max-deleted-id|threshold": "0 1 2 2-0 9 > $",
    "min|max|start|end|stop": "0 1 -1 - + [a (1",
    "min-idle-time": "0 100000",
    # With GET, Redis replies twice to an invalid digest.
    "ifdeq-digest|ifdne-digest": "e6c632b61e964e1f 575a0b1c44d8843f",
    "timeout": "1",
    "encoding": "u8 i5",
    "group": "a",
}
COUNTS = re.compile("num[-_]?(keys|fields|ids)")
# The replies of these depend on the clock, on chance or on how a value is stored. Only their errors are compared.
VARYING = re.compile(r"object\|.*|memory\|.*|dump|.*scan|.*ttl|.*expiretime|.*rand.*|spop|xpending|pfdebug|geohash")
# These fields of XINFO STREAM belong to IDMP, or are shown by Larder only if they are above 0.
ABSENT = re.compile(rb"(idmp|pids|iids)-.*|nacked-count")
UNORDERED = re.compile(r"s(members|union|inter|diff)|h(keys|vals|getall)|keys")


def fields(reply):
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


def commands(docs):
    """Yields the name and the description of each command and subcommand."""
    for name, about in fields(docs).items():
        about = fields(about)
        if "subcommands" in about:
            yield from commands(about["subcommands"])
        else:
            yield name, about


class Generator:
    """Draws the arguments of one command."""

    def __init__(self, draw, group):
        self.draw, self.group, self.count = draw, group, None

    def sequence(self, arguments):
        parts, optional = [], []
        for argument in map(fields, arguments):
            flags = {flag[1] for flag in argument.get("flags", [])}
            if b"optional" in flags and self.draw.random() < 0.6:
                continue
            if b"optional" in flags or "token" in argument:
                optional.append(len(parts))
            parts.append(self.argument(argument, flags))
        if self.draw.random() < 0.3:
            moved = self.draw.sample([parts[at] for at in optional], len(optional))
            for at, part in zip(optional, moved, strict=True):
                parts[at] = part
        return [word for part in parts for word in part]

    def argument(self, argument, flags):
        times = (self.count or self.draw.choice((1, 1, 2))) if b"multiple" in flags else 1
        token = [argument["token"]] if "token" in argument else []
        words = [] if b"multiple_token" in flags else list(token)
        for _ in range(times):
            words += (token if b"multiple_token" in flags else []) + self.value(argument)
        return words

    def value(self, argument):
        draw, name, type_name = self.draw, argument["name"].decode(), argument["type"].decode()
        if type_name == "pure-token":
            return []
        if type_name == "oneof":
            chosen = fields(draw.choice(argument["arguments"]))
            return self.argument(chosen, {flag[1] for flag in chosen.get("flags", [])})
        if type_name == "block":
            return self.sequence(argument["arguments"])
        if type_name == "key":
            return [draw.choice(KEYS[self.group] if draw.random() < 0.8 else [b"none", *KEYS["generic"]])]
        if COUNTS.fullmatch(name):
            self.count = draw.choice((1, 1, 2))
            return [b"%d" % (self.count if draw.random() < 0.95 else draw.choice((0, 1, 2, 3)))]
        named = [text for names, text in BY_NAME.items() if name in names.split("|")]
        return [draw.choice((named[0] if named else VALUES[type_name]).split()).encode()]


def run(server, words):
    """Returns the reply to a request on the fixture, and the keys that it leaves."""
    server.send(FIXTURE)
    server.receive()
    server.send(encode([b"MULTI"]) + encode(words) + encode([b"EXEC"]))
    replies = server.receive()
    queued, at = parse(replies, len(b"+OK\r\n"))
    reply = queued if kind(queued) == "-" else parse(replies, at)[0]
    keys = {key: (everything(server, key, type_of(server, key)), server.ask(b"TTL", key) > 0) for key in server.ask(b"KEYS", b"*")}
    return reply[0] if isinstance(reply, list) else reply, keys


def without_clocks(reply):
    """Replaces the ids that a server takes from its clock, and the idle times of claimed entries."""
    if isinstance(reply, list):
        is_claimed = len(reply) == 4 and isinstance(reply[1], list) and isinstance(reply[2], int)
        return [without_clocks(item) for at, item in enumerate(reply) if not (is_claimed and at == 2)]
    return b"now" if isinstance(reply, bytes) and re.fullmatch(rb"\d{13}-\d+", reply) else reply


def without_absent(reply):
    if not isinstance(reply, list):
        return reply
    absent = {at + more for at, item in enumerate(reply) if isinstance(item, bytes) and ABSENT.fullmatch(item) for more in (0, 1)}
    return [without_absent(item) for at, item in enumerate(reply) if at not in absent]


def is_undefined(words):
    """Returns whether Redis's manual leaves the result open: the order of equal weights, and ranges of names among
    different scores. Redis also ignores CLAIM for all streams that follow one whose history is read."""
    by_name = b"BYLEX" in words or b"LEX" in words[0]
    is_mixed = b"CLAIM" in words and b">" in words[-1:] and words[-2] not in (b">", *KEYS["generic"], b"none")
    return is_mixed or b"BY" in words or by_name and any(word.startswith((b"zset", b"geo")) for word in words)


def comparable(name, words, reply, keys):
    if is_undefined(words) and kind(reply) != "-":
        return kind(reply)
    if name == "spop" or name.startswith("pf"):
        keys = sorted(keys)
    else:
        keys = {key: without_clocks(list(state)) for key, state in keys.items()}
    if kind(reply) == "-":
        return unsigned(reply), keys
    if VARYING.fullmatch(name):
        return kind(reply), keys
    if UNORDERED.fullmatch(name):
        return Counter(content(reply)), keys
    return without_times(without_absent(reply)) if name.startswith("xinfo") else unsigned(without_clocks(reply)), keys


def is_documented_as_missing(word, manual):
    return re.search(rf"\b{re.escape(word.upper())}\b", manual) is not None


def compare(larder, redis, options):
    """Prints the first differences of each command. Returns how many commands differ."""
    manual = (ROOT / "docs/commands.md").read_text().partition("## Not there yet")[2].partition("\n## ")[0]
    known = set(larder.ask(b"COMMAND", b"LIST"))
    draw, sent, failed = random.Random(options.seed), 0, 0
    for name, about in sorted(commands(redis.ask(b"COMMAND", b"DOCS"))):
        group = about["group"].decode()
        if group not in KEYS or name in ("wait", "waitaof") or name.endswith("|help") or not re.fullmatch(options.only, name):
            continue
        if name.encode() not in known:
            if not is_documented_as_missing(name, manual):
                print(f"{name}: missing, and docs/commands.md does not say so")
                failed += 1
            continue
        differences = 0
        for _ in range(options.requests):
            words = name.upper().encode().split(b"|") + Generator(draw, group).sequence(about.get("arguments", []))
            mine, theirs = (run(server, words) for server in (larder, redis))
            sent += 1
            if comparable(name, words, *mine) == comparable(name, words, *theirs):
                continue
            if kind(mine[0]) == "-" and any(len(word) > 3 and f"`{word.decode()}`" in manual for word in words):
                continue
            differences += 1
            if differences <= options.differences:
                keys = "" if not same(mine[0], theirs[0]) else f"\n  keys: {mine[1]}\n        {theirs[1]}"
                print(f"{b' '.join(words).decode()}\n  Larder: {show(mine[0])}\n  Redis:  {show(theirs[0])}{keys}")
        failed += differences > 0
    print(f"{sent} requests with seed {options.seed}: {failed} commands differ")
    return failed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY, help="the larder to test (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument("--requests", type=int, default=100, help="for each command (default: %(default)s)")
    parser.add_argument("--only", default=".*", metavar="REGEX", help="only commands with such names")
    parser.add_argument("--differences", type=int, default=3, help="to show for each command (default: %(default)s)")
    options = parser.parse_args()
    port = free_ports(2)
    with (
        tempfile.TemporaryDirectory() as folder,
        Server(larder_command(options.binary.resolve(), "server", port), port, f"{folder}/larder.log"),
        Server(redis_command(port + 1), port + 1, f"{folder}/redis.log"),
    ):
        return 1 if compare(Connection(port), Connection(port + 1), options) else 0


if __name__ == "__main__":
    sys.exit(main())
