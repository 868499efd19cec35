#!/usr/bin/env python3
"""Sends the same random keys and queries to Larder and to a Redis with RediSearch 2.10 and RedisJSON, and compares replies.

Both servers must run on 127.0.0.1, and are flushed. Errors are equal whatever their texts. Every query sorts by a
unique value, since the order of equal results is free. The generator avoids no difference: `excuse` names the known
ones, and the summary counts them.

With --record, it writes the requests whose replies agree byte for byte, which tests/commands/recorded.rs replays.
"""

import argparse
import collections
import json
import random
import re
import struct
import sys
from pathlib import Path

sys.dont_write_bytecode = True

from record import escaped, raw_reply  # noqa: E402
from resp import Connection, Typed, parse, show  # noqa: E402

# Several fields are named like options. `weight` has a value in every key, and `x` is not indexed.
FIELDS = {
    "id": "NUMERIC",
    "t": "TEXT SORTABLE",
    "weight": "NUMERIC",
    "nostem": "TEXT WEIGHT 2",
    "g": "TAG INDEXMISSING",
    "h": "TAG SEPARATOR ; CASESENSITIVE SORTABLE",
    "separator": "TAG SORTABLE",
    "limit": "NUMERIC",
    "p": "GEO",
    "name": "TEXT SORTABLE NOINDEX",
    "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC",
}
WORDS = ["run", "runs", "Running", "dog", "DOGS", "hotdog", "cache", "cached", "été", "Été", "x_1", "42", "tea", "info"]
STOP_WORDS = ["the", "The", "a", "not"]
TYPED = ["report-1", "report-2", "3.14", r"3\.14", "v1.2.3", "don't", "e-mail", r"e\-mail", "C++", "+49", "-5", r"\-5"]
TYPED += ["1,000", "1e5", "#tea", "U.S.A.", "dog/cache", "(run)", "tea?", "2024-01-02", "line\nbreak", "line"]
TAGS = ["a", "A", "ab", "abc", "b c", "ann-1@x.y", "été", "the", "1.5", "-1", "v1.2"]
NUMBERS = ["9", "10", "100", "-3", "0", "2.5", "1.0", "1e2", "0.1234567890123456"]
KEYS = 30


def vector(rng):
    """Returns one whose distances have no rounding errors."""
    return [rng.randint(-999, 999) for _ in range(3)]


def word(rng):
    return rng.choice(rng.choice([WORDS, WORDS, WORDS, TYPED, TYPED, STOP_WORDS]))


def write(rng, number, is_json):
    def text():
        return "".join(word(rng) + rng.choice([" ", " ", " ", ", ", "-", "."]) for _ in range(rng.randint(1, 6)))

    tags = rng.sample(TAGS, rng.randint(1, 3))
    numeric = json.loads if is_json else str
    optional = {
        "t": text(),
        "nostem": text(),
        "g": tags if is_json else rng.choice([",", " , "]).join(tags),
        "h": ";".join(rng.sample(TAGS, 2)),
        "limit": "x" if rng.random() < 0.05 else numeric(f"{rng.randint(-6, 6) / 2:g}"),
        "p": f"{rng.randint(0, 5)}{rng.choice([',', ', '])}{88 if rng.random() < 0.03 else rng.randint(40, 45)}",
        "v": vector(rng)[: 2 if rng.random() < 0.05 else 3],
    }
    fields = {"id": numeric(str(number)), "name": rng.choice("aAbB") + str(number), "separator": rng.choice("xXyz")}
    fields |= {"weight": numeric(rng.choice(NUMBERS)), "x": numeric(rng.choice(NUMBERS))}
    fields |= {name: value for name, value in optional.items() if rng.random() < 0.85}
    if is_json:
        return ["JSON.SET", f"k{number}", "$", json.dumps(fields)]
    if "v" in fields:
        fields["v"] = struct.pack(f"<{len(fields['v'])}f", *fields["v"])
    return ["HSET", f"k{number}", *(part for pair in fields.items() for part in pair)]


def leaf(rng, dialect):
    def tag():
        plain = rng.choice(TAGS)
        return rng.choice([re.sub(r"([- @.])", r"\\\1", plain)] * 6 + [plain, "ab*", "*bc", "*nn*", "a*"])

    field = rng.choice(["", "@t:", "@t:", "@nostem:", "@t|nostem:"])
    low, high = (rng.choice(["", "("]) + str(it / 2) for it in sorted(rng.sample(range(-6, 7), 2)))
    clauses = [
        f"({field}({word(rng)}))",
        f"({field}{word(rng)})",
        f"({field}({word(rng)} {word(rng)}))",
        f"({field}({word(rng)}|{word(rng)}))",
        f'({field}"{word(rng)} {word(rng)}")',
        f"({field}{rng.choice(['ru*', 'CACH*', '*tdog', '*ogs', '*otd*', '*un', 'r*', '3.1*', '20*'])})",
        f"({word(rng)} ~{word(rng)})",
        f"({rng.choice(['-', field])}{word(rng)} {rng.choice([word(rng), '42', 'ru*'])} {word(rng)})",
        f"@g:{{{tag()}}}",
        f"@{rng.choice('gh')}:{{{tag()} | {tag()}}}",
        f"@limit:[{rng.choice([low, '-inf'])} {rng.choice([high, '+inf'])}]",
        f"@p:[2 42 {rng.choice([100, 200])} km]",
    ]
    if dialect > 1:
        clauses += ["ismissing(@g)", "@h:{$tag}", f"(@weight{rng.choice(['==', '!=', '<', '>='])}10)", "(@t:$word)"]
    return rng.choice(clauses)


def clause(rng, dialect, depth):
    if depth == 0 or rng.random() < 0.2:
        return leaf(rng, dialect)
    forms = ["({} {})", "({} | {})", "(-{})", "(-{} {})", "({} -{})", "({} {} | {})", "({} | {} {})", "({} ~{})"]
    return rng.choice(forms).format(*(clause(rng, dialect, depth - 1) for _ in range(3)))


def steps(rng, is_json, order):
    """Returns the arguments of FT.AGGREGATE after the query."""
    x, direction = "$.x AS x" if is_json else "x AS x", rng.choice(["ASC", "DESC"])
    page = rng.choice(["MAX 4", "LIMIT 2 3", "MAX 30"])
    reducer = f"REDUCE {rng.choice(['MIN', 'MAX', 'SUM', 'AVG'])} 1 @{rng.choice([order, 'weight', 'x', 'limit'])} AS m"
    condition = rng.choice(["@x>9", "@x<=10&&@weight!=9", "@x==100||!(@id<20)", "@x>'9'", "@x+1>@weight", "!@id%3==1", "@id^2>99"])
    return rng.choice([
        f"LOAD 4 {x} id SORTBY 4 @x {direction} @id ASC {page}",
        f"LOAD 5 {x} id weight FILTER {condition} SORTBY 2 @id {direction} {page}",
        f"LOAD 7 {x} id t limit name APPLY @x*2+@id AS y SORTBY 4 @y {direction} @id DESC {page}",
        f"SORTBY 2 @{order} {direction} {page}",
        f"SORTBY 2 @name {direction} {page}",
        f"LOAD 3 {x} GROUPBY 1 @separator {reducer} REDUCE COUNT 0 SORTBY 2 @separator {direction}",
        f"LOAD 4 {x} separator GROUPBY 2 @separator @x REDUCE COUNT 0 AS n SORTBY 3 @x @separator {direction} {page}",
        f"LOAD 3 {x} GROUPBY 1 @weight {reducer} FILTER @m>9 GROUPBY 1 @m REDUCE COUNT 0 SORTBY 2 @m {direction}",
        f"LOAD 3 {x} FILTER @x>=10 GROUPBY 0 {reducer}",
    ]).split()


def query(rng, is_json):
    dialect = rng.choice([1, 2, 2])
    text, order = rng.choice(["*"] + [clause(rng, dialect, rng.randint(0, 2))] * 9), "id"
    parameters = []
    if dialect > 1:
        near = struct.pack("<3f", *vector(rng))
        parameters = ["DIALECT", "2", "PARAMS", "6", "b", near, "tag", rng.choice([*TAGS, r"b\ c"]), "word", word(rng)]
    if dialect > 1 and rng.random() < 0.3:
        nearest = f"({text})=>[KNN {rng.randint(1, 6)} @v $b AS d]"
        text = rng.choice([nearest, f"@v:[VECTOR_RANGE 900000 $b]=>{{$YIELD_DISTANCE_AS: d}} {text}"])
        order = rng.choice(["d", "id"])
    if rng.random() < 0.25:
        return ["FT.AGGREGATE", "i", text, *steps(rng, is_json, order), *parameters]
    x = "$.x" if is_json else "x"
    contents = ["NOCONTENT", "NOCONTENT VERBATIM", "RETURN 3 h d id", f"RETURN 5 limit AS m other {x}", "RETURN 0"]
    options = [
        rng.choice([*contents, "RETURN 2 weight t"]),
        rng.choice([""] * 6 + ["FILTER limit 0 2", "FILTER weight (9 +inf", "GEOFILTER p 2 42 200 km", "INFIELDS 1 t"]),
        f"SORTBY {rng.choice([order, order, 'name'])} {rng.choice(['ASC', 'DESC'])}",
        f"LIMIT {rng.choice(['0 4', '0 4', '2 3', '0 0'])}",
    ]
    return ["FT.SEARCH", "i", text, *" ".join(options).split(), *parameters]


def requests(rng):
    is_json = rng.random() < 0.5
    yield ["FLUSHALL"]
    fields = " ".join(f"$.{name} AS {name} {kind}" if is_json else f"{name} {kind}" for name, kind in FIELDS.items())
    if rng.random() < 0.2:
        fields = fields.replace("WEIGHT 2", "NOSTEM WEIGHT 2")
    stop_words = rng.choice(["", "", "STOPWORDS 0", "STOPWORDS 2 Tea 42"])
    on = "JSON" if is_json else "HASH"
    yield f"FT.CREATE i ON {on} PREFIX 1 k {stop_words} SCHEMA {fields} {rng.choice(['L2', 'IP'])}".split()
    yield from (write(rng, number, is_json) for number in range(KEYS))
    for _ in range(150):
        if rng.random() < 0.1:
            key = f"k{(number := rng.randrange(KEYS))}"
            removal = ["JSON.DEL", key, "$.g"] if is_json else ["HDEL", key, "g", "v"]
            yield rng.choice([write(rng, number, is_json), ["DEL", key], removal])
        yield query(rng, is_json)


def rounded(reply):
    """Returns a reply whose numbers have the twelve digits of Redis."""
    return re.sub(r"0\.123456789012\d+", "0.123456789012", show(reply))


def without_total(reply):
    if isinstance(reply, Typed) and reply[0] == "%":
        return reply[1][reply[1].index(Typed(("+", b"results"))) + 1]
    return reply[1:]


# Differences that docs/search.md lists, by a pattern for the query and its parameters.
KNOWN = {
    "RediSearch 2.10 ignores case only in ASCII words": r"[éÉ]té",
    "Redis joins the words around a line break": r"line",
    "Redis finds nothing for a prefix of one letter": r"\b[ar]\*",
    "Redis finds suffixes in stems": r"\*un",
    "Redis splits a tag at punctuation without a backslash": r"[{|] ?(v1\.2|ann-1)",
    "Redis reads -inf in -info": r"-inf\w",
}


def normal(reply):
    """Returns a raw reply without the text of an error, and with the count where RediSearch 2.10.20 has it."""
    moved = re.sub(rb"(\+total_results\r\n:\d+\r\n)(.*)(\+warning\r\n)", rb"\2\1\3", reply, flags=re.DOTALL)
    return b"-" if reply.startswith(b"-") else moved


def encoded(words):
    return [word if isinstance(word, bytes) else word.encode() for word in words]


def matching(server, words, text, *options):
    """Returns the numbers of the keys that match `text`, with those options of a request that change its meaning."""
    kept = [*(["VERBATIM"] * ("VERBATIM" in words)), *(["INFIELDS", "1", "t"] * ("INFIELDS" in words))]
    kept += words[words.index("DIALECT") :] if "DIALECT" in words else []
    reply = raw_reply(server, encoded(["FT.SEARCH", "i", text, "NOCONTENT", "LIMIT", "0", "99", *options, *kept]))
    return {int(number) for number in re.findall(rb"\nk(\d+)\r", reply)}


def key_by_key(redis, words):
    """Returns the request with a list of ids for its filter, which Redis has tested against each key by itself."""
    before, text, after = re.fullmatch(r"(@v:\[.*?d} )?(.*?)(=>\[KNN.*)?", words[2], re.DOTALL).groups("")
    ids = [number for number in range(KEYS) if matching(redis, words, text, "INKEYS", "1", f"k{number}")]
    return [*words[:2], f"{before}({'|'.join(f'@id:[{it} {it}]' for it in [-1, *ids])}){after}", *words[3:]]


def excuse(servers, definition, words, replies):
    """Returns the name of the known difference that explains two replies, if there is one."""
    if reason := difference_of_form(words, *replies):
        return reason
    if replies[0].startswith(b"-") or not words[0].startswith("FT."):
        return None
    text = words[2].replace("$word", words[-1])
    if known := next((name for name, pattern in KNOWN.items() if re.search(pattern, text)), None):
        return known
    if "@limit" in words and "REDUCE" in words:
        return "Larder reduces missing numbers as Redis 8 does"
    if "VERBATIM" not in words and ("NOSTEM" in definition or re.search("-|KNN", words[2])):
        verbatim = [*words[:3], "VERBATIM", *words[3:]]
        if excuse(servers, definition, verbatim, [raw_reply(server, encoded(verbatim)) for server in servers]):
            return "RediSearch before 2.10.10 stems nothing below `-` or KNN, and stems for NOSTEM"
    for phrase in re.findall(r'(?:@[\w|]+:)?"[^"]*"', words[2]):
        if matching(servers[0], words, phrase) < matching(servers[1], words, phrase):
            return "Redis finds a phrase across two fields, and one word as a phrase of two"
    if re.fullmatch(r'\((@[\w|]+:)?"[^"]*"\)', words[2]) and {"FILTER", "GEOFILTER"} & set(words):
        return "Redis adds FILTER and GEOFILTER to a phrase as its next word"
    if "$word" in words[2] and words[-1].lower() in ("the", "a", "not", "tea", "42"):
        return "Larder also leaves out a stop word that is a parameter"
    again = raw_reply(servers[1], encoded(key_by_key(servers[1], words)))
    if "-" in words[2] and not again.startswith(b"-") and difference_of_form(words, replies[0], again):
        return "Redis answers a negation differently when it is asked about each key"
    return None


def difference_of_form(words, ours, theirs):
    """Returns how two replies with the same results differ, or None if their results differ."""
    ours, theirs = (parse(reply if reply.startswith(b"-") else normal(reply), 0)[0] for reply in (ours, theirs))
    if repr(ours).startswith("-") or not words[0].startswith("FT."):
        return None
    if repr(theirs).startswith("-Syntax error"):
        return "Larder accepts more syntax"
    if rounded(ours) == rounded(theirs):
        return "Larder returns all digits of a stored number"
    if words[0] == "FT.AGGREGATE" and rounded(without_total(ours)) == rounded(without_total(theirs)):
        return "the count of FT.AGGREGATE in RediSearch 2.10 is that of an arbitrary step"
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ports", type=int, nargs=2, help="that of Larder, and that of Redis")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=100, help="for each protocol (default: %(default)s)")
    parser.add_argument("--record", type=Path, metavar="FOLDER", help="such as tests/commands/recorded/more-search")
    options = parser.parse_args()
    rng, counts = random.Random(options.seed), collections.Counter()
    for protocol in (2, 3):
        servers, lines, definition = [Connection(port) for port in options.ports], [], []
        for server in servers:
            server.ask("HELLO", protocol)
        for words in (request for _ in range(options.rounds) for request in requests(rng)):
            definition = words if words[0] == "FT.CREATE" else definition
            replies = [raw_reply(server, encoded(words)) for server in servers]
            ours, theirs = map(normal, replies)
            line = " ".join(word.decode() if re.fullmatch(rb"[\w.$*-]+", word) else f'"{escaped(word)}"' for word in encoded(words))
            verdict = "equal" if ours == theirs else excuse(servers, definition, words, replies) or "DIFFERENT"
            counts[verdict] += 1
            if verdict == "equal":
                lines.append(f"{line}\t{escaped(theirs)}\n")
            elif verdict == "DIFFERENT":
                print(f"{line} # {' '.join(definition[3:11])}", *(show(parse(reply, 0)[0])[:400] for reply in replies), sep="\n  ")
        if options.record:
            options.record.mkdir(exist_ok=True)
            (options.record / f"resp{protocol}.txt").write_text("".join(lines))
    for verdict, count in counts.most_common():
        print(f"{count:7} {verdict}")
    sys.exit(1 if counts["DIFFERENT"] else 0)


if __name__ == "__main__":
    main()
