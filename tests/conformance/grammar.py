"""Reads the commands of commands.txt, lines of a small language, and generates arguments for the words in them."""

import re
from pathlib import Path

from comparing import ACTIONS

TABLE = Path(__file__).with_name("commands.txt")
TOKEN = re.compile(r"\.\.\.|[\[\]()|]|(?:(?!\.\.\.)[^\s\[\]()|])+")
# Keys have a kind, so that most commands find a value of the right type. Commands for one kind of a family also work
# with the others, but then their replies may differ between the servers. So kinds are never mixed within a family.
FAMILIES = [["string", "bits", "hll", "weight"], ["list"], ["set"], ["hash"], ["zset", "geo", "lex"], ["stream"]]
KINDS = [kind for family in FAMILIES for kind in family]
# The members of `lex` are only ordered by name as long as all scores are equal.
MIXED = [kind for kind in KINDS if kind != "lex"]
# Earlier numbers, and earlier values of a round, are selected more often than later ones.
NUMBERS = (0, 0, 0, 0, 1, 1, 2)
TAGS = (b"{a}", b"{a}", b"{a}", b"{b}")
# With these in place of tags, each key has its own slot.
PREFIXES = (b"<a>", b"<a>", b"<a>", b"<b>")
WRONG_KIND, MANY = 0.02, 0.05

SHORT = [b"a", b"b", b"c", b"d", b"e", b"", b"0", b"1", b"2", b"10"]
INTEGERS = [b"%d" % number for number in range(-3, 13)]
ODD = [b"a", b"ab", b"1.5", b"-7", b"070", b"\x00\xff\r\n", b"x" * 64, b"y" * 65, b"z" * 700, b"9223372036854775807", b"12345678901234567890"]
PLENTY = [b"m%d" % number for number in range(250)]
VALUES = [SHORT, SHORT, INTEGERS, ODD, PLENTY]

CHOICES = {
    "integer": "0 1 2 3 5 7 -1 -2 -10 100 9223372036854775807 -9223372036854775808",
    # The least values are missing: see upstream/redis-bitfield-saturation.sh.
    "bits-value": "0 1 2 3 5 7 -1 -2 -10 100 9223372036854775807 -4611686018427387904",
    "float": "0 1 -1 0.1 1.5 -2.25 3e2 1e-5 1e17 100000.001 inf nan x",
    "number": "0 1 7 -3 10000 12345678901 1.5 -0.25 007 1e3",
    "score": "0 0 1 1 1 2 2.5 -1 -0.5 3 1e3 0.1 1e20 inf -inf 17179869184",
    "factor": "0 1 2 -1 0.5 inf",
    "min": "-inf 0 1 (1 (0 2 (2.5 -1 1e3 (-inf inf",
    "max": "+inf inf 2 (2 1 (1 3 (3 1e20 0 -1 (inf",
    "from": "- - [a [b (b [ (1 [m1 (m2 +",
    "to": "+ + [c [d (d (z [2 [m5 (m77 -",
    "index": "0 0 1 2 3 -1 -1 -2 -3 5 10 -100 100",
    "count": "0 1 1 2 3 5 10 100",
    "offset": "0 0 1 2 5 10 70 300",
    "bit": "0 1 2 7 8 9 15 31 64 100 777 6000",
    "width": "u1 u2 u8 i8 i5 u16 i32 u63 i64 u64 i65 u0",
    "place": "0 1 7 8 #0 #1 #3 100 -1",
    # None of these times ends within a round.
    "seconds": "100 2000 30000 0 -1",
    "ms": "200000 5000000 70000000 0 -1",
    "at": "4102444800 4102444900 4102445000 4102445100",
    "atms": "4102444800000 4102444800001 4102444900000 4102445000000",
    "pattern": "* *a* ?a* ?b*1 ?a?set[01] nothing *[^01]",
    # Those of a, b, -3 and m0, the most frequent values.
    "digest": "e6c632b61e964e1f 575a0b1c44d8843f c3cb02dd06d01485 4fce858f2c81b5e0",
    "group": "g1 g1 g2",
    "consumer": "alice alice bob",
    "unit": "m km km mi ft",
    "distance": "0 10 100 300 1000 20000",
}
CHOICES = {name: text.encode().split() for name, text in CHOICES.items()}
MARKS = ("across", "node", "exact", "fills", "unsorted")
# Invalid arguments, which sometimes replace a valid one.
MISTAKES = [b"", b"x", b"0", b"-1", b"1.5", b"COUNT", b"LIMIT", b"WITHSCORES", b"GET", b"NX", b"XX", b"5000000000000", b"99999999999999999999"]


class Draw:
    """The state of a round from which arguments are generated."""

    def __init__(self, random, rows, one_slot, prefixes):
        self.random, self.one_slot, self.prefixes = random, one_slot, prefixes
        self.kinds = sorted(set().union(*(row.kinds for row in rows)) - {"lex"}) or MIXED
        self.values = random.choice(VALUES)
        self.last_id = 0
        self.count = 1
        self.tag = None

    def command(self, row, in_transaction=False):
        """Returns the arguments of a command."""
        random = self.random
        one_slot = self.one_slot and (in_transaction or not row.across)
        self.tag = random.choice(TAGS) if one_slot else None
        self.exact = row.exact
        words = row.name.encode().split()
        row.arguments(self, words)
        # A key in another position may be in another slot.
        if row.takes_mistakes and random.random() < 0.02 and not (one_slot and row.several_keys):
            self.mistake(words, len(row.name.split()))
        return words

    def mistake(self, words, first):
        """Removes, replaces or adds an argument."""
        at = self.random.randrange(first, len(words) + 1)
        keep = self.random.choice((0, 1, 1))
        wrong = self.random.choice(([], [self.random.choice(MISTAKES)]))
        # AGGREGATE COUNT is no mistake, but redis-server 7 lacks it. Other rows compare it with Redis 8.8.
        if [words[at - 1].upper(), *wrong] != [b"AGGREGATE", b"COUNT"]:
            words[at : at + keep] = wrong

    def key(self, kind):
        random = self.random
        if not self.exact and random.random() < WRONG_KIND:
            family = next(family for family in FAMILIES if kind in family)
            kind = random.choice([other for other in MIXED if other not in family])
        return b"%s%s%d" % (self.tag or random.choice(self.prefixes), kind.encode(), random.choice(NUMBERS))

    def value(self):
        return self.values[int(self.random.random() ** 2 * len(self.values))]

    def stream_id(self):
        random = self.random
        first = random.randrange(self.last_id // 4 + 2)
        return b"%d" % first if random.random() < 0.2 else b"%d-%d" % (first, random.randrange(5))

    def new_id(self):
        random = self.random
        if random.random() < 0.1:
            return self.stream_id()
        self.last_id += random.choice((1, 1, 2, 7))
        # The server may choose the sequence number.
        return b"%d-%d" % divmod(self.last_id, 4) if random.random() < 0.9 else b"%d-*" % (self.last_id // 4)


def domains():
    """Returns a function from a Draw to an argument for each word of the table."""
    found = {name: lambda draw, words=words: draw.random.choice(words) for name, words in CHOICES.items()}
    found |= {kind: lambda draw, kind=kind: draw.key(kind) for kind in KINDS}
    found |= {
        "key": lambda draw: draw.key(draw.random.choice(draw.kinds)),
        "value": Draw.value,
        "field": Draw.value,
        "new": lambda draw: b"%x" % draw.random.getrandbits(40),
        "weights": lambda draw: (draw.tag or draw.prefixes[0]) + b"weight*",
        "id": Draw.stream_id,
        "newid": Draw.new_id,
        "from-id": lambda draw: draw.random.choice((b"-", b"-", draw.stream_id(), b"(" + draw.stream_id())),
        "to-id": lambda draw: draw.random.choice((b"+", b"+", draw.stream_id(), b"(" + draw.stream_id())),
        # With these ranges, few pairs of positions have the same distance.
        "longitude": lambda draw: b"%.6f" % draw.random.uniform(9, 16),
        "latitude": lambda draw: b"%.6f" % draw.random.uniform(40, 46),
    }
    return found


DOMAINS = domains()


class Row:
    """A line of the table."""

    def __init__(self, section, line):
        syntax, colon, marks = line.rpartition(" :")
        if not colon:
            raise ValueError(f"{TABLE.name}: no colon: {line}")
        self.section = section
        marks = marks.split()
        self.across, self.node_only, self.exact, self.fills, self.unsorted = (mark in marks for mark in MARKS)
        how = [mark for mark in marks if mark not in MARKS]
        self.how = how[0] if how else None
        self.takes_mistakes = not self.exact and self.how not in ACTIONS
        tokens = TOKEN.findall(syntax)
        count = 2 if tokens[0] in ("OBJECT", "XGROUP", "XINFO") else 1
        self.name = " ".join(tokens[:count])
        self.kinds = {token.lstrip("#") for token in tokens} & set(KINDS)
        self.several_keys = any(token == "..." or token[0] == "#" for token in tokens) or sum(token.lstrip("#") in (*KINDS, "key") for token in tokens) > 1
        self.arguments = sequence(tokens[count:][::-1], None)


def sequence(tokens, end):
    """Returns a generator for the tokens up to `end`. They are in reverse order, and are consumed."""
    choices, parts = [], []
    while tokens and tokens[-1] != end:
        token = tokens.pop()
        if token == "|" and end:
            choices.append(parts)
            parts = []
        elif token == "|":
            # Outside of brackets, a bar separates two words.
            parts.append(one_of([parts.pop(), item(tokens.pop(), tokens)]))
        elif token == "...":
            parts.append(repeated(parts.pop()))
        else:
            parts.append(item(token, tokens))
    if end:
        tokens.pop()
    choices.append(parts)
    return one_of([joined(parts) for parts in choices])


def item(token, tokens):
    """Returns a generator for one word or bracket."""
    if token == "[":
        return perhaps(sequence(tokens, "]"))
    if token == "(":
        return sequence(tokens, ")")
    if token[0] == "#" and len(token) > 1:
        return counted(DOMAINS[token[1:]])
    if token[0] == "=" and len(token) > 1:
        return as_counted(DOMAINS[token[1:]])
    if re.search("[a-z]", token):
        return drawn(DOMAINS[token])
    return literal(token.encode())


def literal(word):
    return lambda draw, words: words.append(word)


def drawn(domain):
    return lambda draw, words: words.append(domain(draw))


def joined(parts):
    if len(parts) == 1:
        return parts[0]

    def run(draw, words):
        for part in parts:
            part(draw, words)

    return run


def one_of(choices):
    if len(choices) == 1:
        return choices[0]
    # Alternatives separated by several bars are all equally likely.
    flat = [inner for choice in choices for inner in getattr(choice, "choices", [choice])]

    def run(draw, words):
        draw.random.choice(flat)(draw, words)

    run.choices = flat
    return run


def perhaps(part):
    def run(draw, words):
        if draw.random.random() < 0.35:
            part(draw, words)

    return run


def repeated(part):
    def run(draw, words):
        random = draw.random
        for _ in range(random.choice((1, 1, 2, 3)) if random.random() > MANY else random.choice((20, 60, 150))):
            part(draw, words)

    return run


def counted(domain):
    def run(draw, words):
        draw.count = draw.random.choice((1, 2, 2, 3))
        words.append(b"%d" % draw.count)
        words.extend(domain(draw) for _ in range(draw.count))

    return run


def as_counted(domain):
    return lambda draw, words: words.extend(domain(draw) for _ in range(draw.count))


def read_table():
    """Returns the rows of commands.txt."""
    rows, section = [], None
    for line in TABLE.read_text().splitlines():
        if re.fullmatch(r"\[[a-z ]+\]", line):
            section = line[1:-1]
        elif line and not line.startswith("#"):
            rows.append(Row(section, line.rstrip()))
    return rows
