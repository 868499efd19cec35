#!/usr/bin/env python3
"""Sends the same random hashes and queries to Larder and to a Redis that has RediSearch 2.10, and compares the replies.

Both servers must run on 127.0.0.1, and are flushed. Errors are equal whatever their texts. Every query sorts by a
unique value, since the order of equal results is free.

With --record, it writes the requests with Redis's replies, which tests/commands/recorded.rs replays.
"""

import argparse
import random
import re
import struct
import sys
from pathlib import Path

sys.dont_write_bytecode = True

from record import escaped, raw_reply  # noqa: E402
from resp import Connection  # noqa: E402

SCHEMA = """FT.CREATE i PREFIX 1 k SCHEMA id NUMERIC t TEXT u TEXT NOSTEM WEIGHT 2 g TAG INDEXMISSING
    h TAG SEPARATOR ; CASESENSITIVE n NUMERIC p GEO name TEXT SORTABLE NOINDEX kind TAG
    v VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC"""
WORDS = ["run", "runs", "Running", "dog", "dogs", "hotdog", "cache", "cached", "été", "x_1", "42", r"e\-mail", "tea"]
# Redis finds a phrase that begins in one field and ends in another, so the fields share no word.
OTHER_WORDS = ["rug", "rugs", "underdog", "cachet", "logs"]
TAGS = ["a", "A", "ab", "abc", "b c", "ann-1@x.y", "été"]
KEYS = 30


def vector(rng):
    """Returns one whose distances have no rounding errors."""
    return struct.pack("<3f", *(rng.randint(-999, 999) for _ in range(3)))


def write(rng, number):
    def text(words):
        return "".join(rng.choice([*words, "the"]) + rng.choice([" ", " ", ", ", "-", "."]) for _ in range(rng.randint(1, 5)))

    fields = {
        "t": text(WORDS),
        "u": text(OTHER_WORDS),
        "g": rng.choice([",", " , "]).join(rng.sample(TAGS, rng.randint(1, 3))),
        "h": ";".join(rng.sample(TAGS, 2)),
        "n": "x" if rng.random() < 0.05 else f"{rng.randint(-6, 6) / 2:g}",
        "p": f"{rng.randint(0, 5)},{rng.randint(40, 45)}",
        "v": b"short" if rng.random() < 0.05 else vector(rng),
    }
    always = ["id", str(number), "name", rng.choice("aAbB") + str(number), "kind", rng.choice("xyz")]
    return ["HSET", f"k{number}", *always, *(word for pair in fields.items() if rng.random() < 0.85 for word in pair)]


def leaf(rng, dialect):
    def tag():
        return rng.choice([re.sub(r"([- @.])", r"\\\1", rng.choice(TAGS))] * 4 + ["ab*", "*bc", "*nn*"])

    word, field = rng.choice(WORDS), rng.choice(["", "@t:", "@u:", "@t|u:"])
    low, high = (rng.choice(["", "("]) + str(it / 2) for it in sorted(rng.sample(range(-6, 7), 2)))
    clauses = [
        f"(@t:{word})",
        f"(@t:({word} the {rng.choice(WORDS)}))",
        f"(@t:({word}|{rng.choice(WORDS)}))",
        # Redis takes one occurrence of a word for a phrase that repeats it, and also finds suffixes in stems.
        f'({field}"{" ".join(rng.sample(WORDS, 2))}")',
        f"({field}{rng.choice(['ru*', 'cach*', '*tdog', '*ogs', '*otd*', 'tea', 'x_1', 'rug'])})",
        f"@g:{{{tag()}}}",
        f"@{rng.choice('gh')}:{{{tag()} | {tag()}}}",
        f"@n:[{rng.choice([low, '-inf'])} {rng.choice([high, '+inf'])}]",
        f"@p:[2 42 {rng.choice([100, 200])} km]",
    ]
    if dialect > 1:
        clauses += ["ismissing(@g)", "@h:{$tag}", f"(@n{rng.choice(['==', '!=', '<', '>='])}1)", f"@t:{word}"]
    return rng.choice(clauses)


def clause(rng, dialect, depth):
    if depth == 0 or rng.random() < 0.2:
        return leaf(rng, dialect)
    form = rng.choice(["({} {})", "({} | {})", "(-{})", "(-{} {})", "({} -{})", "({} {} | {})", "({} | {} {})"])
    return form.format(*(clause(rng, dialect, depth - 1) for _ in range(3)))


def query(rng):
    dialect = rng.choice([1, 2, 2])
    text, order = clause(rng, dialect, rng.randint(0, 2)), rng.choice(["id", "name"])
    parameters = ["DIALECT", "2", "PARAMS", "4", "b", vector(rng), "tag", rng.choice(TAGS)] if dialect > 1 else []
    if dialect > 1 and rng.random() < 0.4:
        nearest = f"({rng.choice([text, '*'])})=>[KNN {rng.randint(1, 6)} @v $b AS d]"
        text = rng.choice([nearest, f"@v:[VECTOR_RANGE 900000 $b]=>{{$YIELD_DISTANCE_AS: d}} {text}"])
        order = rng.choice(["d", "id"])
    direction = rng.choice(["ASC", "DESC"])
    if rng.random() < 0.15 and order != "name":
        reducer = f"REDUCE {rng.choice(['MIN', 'MAX', 'SUM', 'AVG'])} 1 {order} AS m REDUCE COUNT 0"
        steps = f"GROUPBY 1 @kind {reducer} FILTER (@kind=='x'&&@m<=15)||@m>9"
        # Without a further GROUPBY, this version's count includes the rows that FILTER has removed.
        steps += f" GROUPBY 3 @kind @m @__generated_aliascount SORTBY 3 @m {direction} @kind MAX 2"
        return ["FT.AGGREGATE", "i", text, *steps.split(), *parameters]
    content = rng.choice(["NOCONTENT", "NOCONTENT VERBATIM", "RETURN 3 g d id", "RETURN 4 n AS m other", "RETURN 0"])
    options = f"{content} SORTBY {order} {direction} LIMIT {rng.choice(['0 4', '0 4', '2 3', '0 0'])}"
    return ["FT.SEARCH", "i", text, *options.split(), *parameters]


def requests(rng):
    yield ["FLUSHALL"]
    yield [*SCHEMA.split(), rng.choice(["L2", "IP"])]
    yield from (write(rng, number) for number in range(KEYS))
    for _ in range(150):
        if rng.random() < 0.1:
            number = rng.randrange(KEYS)
            yield rng.choice([write(rng, number), ["DEL", f"k{number}"], ["HDEL", f"k{number}", "g", "v"]])
        yield query(rng)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ports", type=int, nargs=2, help="that of Larder, and that of Redis")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=100, help="for each protocol (default: %(default)s)")
    parser.add_argument("--record", type=Path, metavar="FOLDER", help="tests/commands/recorded/search")
    options = parser.parse_args()
    rng, compared, different = random.Random(options.seed), 0, 0
    for protocol in (2, 3):
        servers, lines = [Connection(port) for port in options.ports], []
        for server in servers:
            server.ask("HELLO", protocol)
        for words in (request for _ in range(options.rounds) for request in requests(rng)):
            encoded = [word if isinstance(word, bytes) else word.encode() for word in words]
            replies = [raw_reply(server, encoded) for server in servers]
            if "DIALECT" not in words and replies[1].startswith(b"-Syntax error"):
                # In dialect 1, Redis refuses some unions that follow a tag.
                continue
            ours, theirs = (b"-" if reply.startswith(b"-") else reply for reply in replies)
            line = " ".join(word.decode() if re.fullmatch(rb"[\w.$*-]+", word) else f'"{escaped(word)}"' for word in encoded)
            lines.append(f"{line}\t{escaped(theirs)}\n")
            compared += 1
            if ours != theirs:
                different += 1
                print(line, *(repr(reply.replace(b"\r\n", b" "))[:400] for reply in replies), sep="\n  ")
        if options.record:
            options.record.mkdir(exist_ok=True)
            (options.record / f"resp{protocol}.txt").write_text("".join(lines))
    print(f"{different} of {compared} replies differ")
    sys.exit(1 if different else 0)


if __name__ == "__main__":
    main()
