#!/usr/bin/env python3
"""Sends the same random JSON.* and BF.* commands to Larder and to a Redis 8.8 that has its modules, and compares.

Larder must run on 127.0.0.1, and its keys `doc`, `other`, `filter` and `copy` are overwritten. The redis-server in PATH
is started with the given modules. Errors are equal whatever their texts.
Values also move in both directions by DUMP and RESTORE.

With --record, it writes the requests with Redis's replies, which tests/commands/recorded.rs replays.
"""

import argparse
import collections
import contextlib
import json
import math
import random
import re
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True

from record import escaped, raw_reply  # noqa: E402
from resp import Connection, Gone, parse  # noqa: E402
from servers import Server, free_ports, redis_command  # noqa: E402

NAMES = ["a", "b", "c", "a-b", "é", 'q"']
SCALARS = [None, True, False, 0, 1, 2, -7, 300, 2**53 + 1, -(2**63), 0.1, 2.0, -1e300, 1e-7, "", "a", "Ab", 'é\n"\\']
STEPS = [".a", ".a", ".b", ".c", ".a-b", ".new", '["é"]', "['q\"']", "[0]", "[1]", "[-1]", "[-9]", "[9]", ".[0]"]
WIDE_STEPS = [".*", "[*]", "..a", "..b", "..*", "..[0]", "[1:]", "[:-1]", "[::2]", "[0, 2]", "[0,0]", "['b','a']"]
OPERANDS = ["@", "@.a", "@.b", "@[0]", "@.*", "$.a", "1", "2.0", "0.1", '"a"', "true", "null"]
TEMPLATES = """
    GET P; GET P; GET P P; GET INDENT > NEWLINE | SPACE _ P; GET FORMAT EXPAND1 P; GET; MGET other nothing P; TYPE P
    TYPE; RESP P; STRLEN P; ARRLEN P; OBJLEN P; OBJKEYS P; OBJKEYS; ARRINDEX P S; ARRINDEX P S I; ARRINDEX P V I I
    SET P V; SET P V; SET P V NX; SET P V XX; MSET P V other P V; MERGE P V; MERGE P V; DEL P; FORGET P; CLEAR P
    TOGGLE P; NUMINCRBY P N; NUMMULTBY P N; NUMPOWBY P 2; STRAPPEND P "x"; STRAPPEND "é"; ARRAPPEND P V S
    ARRINSERT P I V; ARRPOP P I; ARRPOP P; ARRPOP; ARRTRIM P I I"""
READS = {"GET", "MGET", "TYPE", "RESP", "STRLEN", "ARRLEN", "OBJLEN", "OBJKEYS", "ARRINDEX"}
FILTER_TEMPLATES = """
    ADD X; ADD X; MADD X X X X X X; EXISTS X; MEXISTS X X X X X X; CARD; INFO; INFO size; INFO EXPANSION; INFO what
    RESERVE E C; RESERVE E C EXPANSION C; RESERVE E C NONSCALING; INSERT NOCREATE ITEMS X; SCANDUMP C
    INSERT CAPACITY C ERROR E EXPANSION C ITEMS X X X; INSERT CAPACITY C NONSCALING ITEMS X X X; LOADCHUNK 5 X"""


def value(rng, depth):
    kind = rng.randrange(3) if depth else 0
    if kind == 0:
        return rng.choice(SCALARS)
    if kind == 1:
        return [value(rng, depth - 1) for _ in range(rng.randrange(5))]
    return {name: value(rng, depth - 1) for name in rng.sample(NAMES, rng.randrange(5))}


def document(rng, is_large):
    children = [value(rng, 2) for _ in range(600 if is_large else 3)]
    members = dict(zip(NAMES + [f"n{number}" for number in range(600)], children, strict=False))
    return json.dumps(rng.choice([members, members, children, {"a": children, "b": members}]))


def condition(rng):
    left, right = rng.choice(OPERANDS[:6]), rng.choice(OPERANDS)
    compared = f"{left} {rng.choice(['==', '!=', '<', '<=', '>', '>='])} {right}"
    test = rng.choice([compared, compared, compared, left, f'{left}=~"(?i)^a"'])
    return test if rng.random() < 0.7 else f"({test}{rng.choice(['&&', '||'])}{condition(rng)})"


def path(rng):
    choices = [rng.choice([STEPS, STEPS, WIDE_STEPS, [f"[?({condition(rng)})]"]]) for _ in range(rng.choice([0, 1, 1, 1, 2, 2, 3]))]
    steps = "".join(map(rng.choice, choices))
    return rng.choice(["$" + steps, "$" + steps, steps or ".", re.sub(r"^\.(?=\w)", "", steps) or "."])


def request(rng, prefix, key, templates):
    makers = {
        "P": lambda: path(rng),
        "V": lambda: json.dumps(value(rng, 2)),
        "S": lambda: json.dumps(value(rng, 0)),
        "I": lambda: rng.randrange(-5, 6),
        "N": lambda: rng.choice([1, -3, 0.1, "2.0", 1e300]),
        "X": lambda: "x" * rng.randrange(12) + str(rng.randrange(9)),
        "E": lambda: rng.choice([0.01, 0.2, 0.7, 1e-9, 0, 1]),
        "C": lambda: rng.choice([0, 1, 2, 3, 9, -1]),
    }
    name, *words = rng.choice(re.split("[;\n]", templates.strip())).split()
    return [prefix + name, key, *(str(makers[word]()) if word in makers else word for word in words)]


class Mismatch(Exception):
    """The request, Larder's reply and Redis's."""


class Pair:
    def __init__(self, options, protocol, stack):
        self.options, self.protocol, self.stack = options, protocol, stack
        self.lines, self.compared = [], 0
        self.start()

    def start(self):
        """Starts a Redis, and connects to both servers."""
        port, folder = free_ports(1), self.stack.enter_context(tempfile.TemporaryDirectory())
        modules = [word for module in self.options.modules for word in ("--loadmodule", module.resolve())]
        command = [*redis_command(port), "--dir", folder, "--crash-log-enabled", "no", *modules]
        self.process = self.stack.enter_context(Server(command, port, Path(folder, "log"))).process
        self.larder, self.redis = Connection(self.options.larder), Connection(port)
        for server in (self.larder, self.redis):
            server.ask("HELLO", self.protocol)
            server.ask("DEL", "doc", "other", "filter", "copy")

    def compare(self, *words):
        """Returns the reply of both servers."""
        encoded = [word if isinstance(word, bytes) else word.encode() for word in words]
        replies = [raw_reply(server, encoded) for server in (self.larder, self.redis)]
        ours, theirs = (b"-" if reply.startswith(b"-") else reply for reply in replies)
        self.compared += 1
        if ours != theirs:
            raise Mismatch(words, *replies)
        quoted = [word.decode() if re.fullmatch(rb"[\w.$*-]+", word) else f'"{escaped(word)}"' for word in encoded]
        self.lines.append(f"{' '.join(quoted)}\t{escaped(theirs)}\n")
        return theirs

    def move(self, key, *check):
        """Restores each server's payload on both."""
        if self.compare("EXISTS", key) == b":1\r\n":
            for server in (self.redis, self.larder):
                self.compare("RESTORE", "copy", "0", server.ask("DUMP", key), "REPLACE")
                self.compare(check[0], "copy", *check[1:])


def unordered(reply):
    try:
        return json.dumps(json.loads(parse(reply, 0)[0]), sort_keys=True)
    except (TypeError, ValueError):
        return reply


def is_rounded(ours, theirs):
    """Returns whether two replies differ only in doubles, and there by less than the precision of a bfloat16."""
    one, other = (re.split(rb"(\d+(?:\.\d+)?e[-+]?\d+|\d+\.\d+)", re.sub(rb"\$\d+\r\n", b"", it)) for it in (ours, theirs))
    close = (math.isclose(float(a), float(b), rel_tol=0.01) for a, b in zip(one[1::2], other[1::2], strict=True))
    return one[::2] == other[::2] and all(close)


def known_difference(command, has_failed, mismatch):
    """Names the difference of docs/json.md that explains a mismatch after or in a command, if one does."""
    words, ours, theirs = mismatch.args
    name, paths = command[0].removeprefix("JSON."), command[2:3]
    is_wide = any(step in text for text in paths for step in ["*", "..", ":", ",", "?"])
    reasons = {
        "Redis reorders members": name in ("DEL", "FORGET", "MERGE", "GET") and unordered(ours) == unordered(theirs),
        "Redis keeps a part of a write that fails": has_failed and is_wide,
        "Redis cannot clear or merge within an array of numbers": theirs.startswith(b"-ERR bad object type"),
        "Redis rounds within an array of numbers": name.startswith(("NUM", "RESTORE")) and is_rounded(ours, theirs),
        "Redis removes a repeated match twice": name in ("DEL", "FORGET", "CLEAR")
        and ("[0,0]" in paths[0] or paths[0].count("..") > 1),
        "Redis cannot clear nested matches": name == "CLEAR" and is_wide and theirs.startswith(b"-ERR Path"),
        "Redis replies for another match of a legacy path": name in ("ARRPOP", "ARRTRIM", "ARRINSERT")
        and is_wide
        and words[0] == command[0]
        and not paths[0].startswith("$"),
    }
    return next((reason for reason, applies in reasons.items() if applies), None)


def document_round(rng, pair, is_large):
    """Returns the known difference that has ended the round, if any."""
    pair.compare("JSON.MSET", "doc", "$", document(rng, is_large), "other", ".", '{"a":[1]}')
    for _ in range(12):
        command, kept, has_failed = request(rng, "JSON.", "doc", TEMPLATES), len(pair.lines), False
        before = pair.larder.ask("JSON.GET", "doc")
        try:
            has_failed = pair.compare(*command) == b"-"
            if command[0].removeprefix("JSON.") not in READS:
                pair.compare("JSON.GET", "doc")
        except Mismatch as mismatch:
            del pair.lines[kept:]
            is_intact = pair.larder.ask("JSON.GET", "doc") == before
            if reason := known_difference(command, has_failed and is_intact, mismatch):
                return reason
            raise Mismatch(command, *mismatch.args[1:], before) from None
    try:
        return pair.move("doc", "JSON.GET")
    except Mismatch as mismatch:
        if reason := known_difference(["RESTORE"], False, mismatch):
            return reason
        raise


def filter_round(rng, pair):
    pair.compare("DEL", "filter")
    for _ in range(20):
        pair.compare(*request(rng, "BF.", "filter", FILTER_TEMPLATES))
    pair.move("filter", "BF.MEXISTS", *"012345678")


def main(stack):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=int, help="its port")
    parser.add_argument("modules", type=Path, nargs=2, help="rejson.so and redisbloom.so")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=2000, help="for each protocol (default: %(default)s)")
    parser.add_argument("--record", type=Path, metavar="FOLDER", help="tests/commands/recorded/modules")
    options = parser.parse_args()
    rng, ends, compared = random.Random(options.seed), collections.Counter(), 0
    for protocol in (2, 3):
        pair = Pair(options, protocol, stack)
        for number in range(options.rounds):
            is_large = number % 10 == 1 and not options.record
            try:
                end = document_round(rng, pair, is_large) if number % 8 else filter_round(rng, pair)
            except Mismatch as mismatch:
                end = "unexplained"
                print(f"RESP{protocol}", *(repr(part)[:300] for part in mismatch.args), sep="\n  ")
            except Gone:
                # RedisJSON 8.8 aborts at some changes of arrays of numbers. If Larder has ended instead, this fails.
                pair.process.wait(10)
                pair.start()
                end = "Redis crashes"
            ends[end or "equal"] += 1
        compared += pair.compared
        if options.record:
            options.record.mkdir(exist_ok=True)
            (options.record / f"resp{protocol}.txt").write_text("".join(pair.lines))
    print(f"{compared} requests. Rounds:", *(f"{count} {end}" for end, count in ends.most_common()), sep="\n  ")
    sys.exit(1 if ends["unexplained"] else 0)


if __name__ == "__main__":
    with contextlib.ExitStack() as servers:
        main(servers)
