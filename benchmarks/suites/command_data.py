"""The keys that the rows of commands.txt use, the words that stand for them, and how requests are sent."""

import hashlib
import json
import random
import re
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from harness.servers import BenchError, request


@dataclass(frozen=True)
class Size:
    """How large the values are."""

    name: str
    elements: int
    string_bytes: int


SMALL = Size("small", 10, 64)
SIZES = (SMALL, Size("medium", 200, 4096), Size("large", 100_000, 1 << 20))
PLAIN_KEYS, PATTERNS_MAX, DOCUMENT_MAX, TOGETHER = 10_000, 1000, 10_000, 1000
SCRIPT = "return redis.call('GET', KEYS[1])"
LIBRARY = (
    "#!lua name=bench\nredis.register_function{function_name = 'get', flags = {'no-writes'}, "
    "callback = function(keys) return redis.call('GET', keys[1]) end}"
)
# These hash tags are on three nodes. `@set` has the first, `@set2` the second, and `@out` the third.
TAGS = {"": "{a}", "2": "{b}", "out": "{c}"}
MANY, MANY_MAX = "MANY:", 2000
# After a backslash, the name is that of a field.
NAME = re.compile(r"(?<!\\)@(\w+)")
ERROR = re.compile(rb"(?:^|\r\n)-([A-Z]{3,} [^\r]*)")
LAST, END = request("ECHO", "the end"), b"$7\r\nthe end\r\n"

Words = Callable[[int], Sequence[object]]
# For each name: the command that adds elements, and the words of an element.
COLLECTIONS: dict[str, tuple[str, Words]] = {
    "list": ("RPUSH", lambda at: [at]),
    "hash": ("HSET", lambda at: [f"f{at}", at]),
    "timed": ("HSET", lambda at: [f"f{at}", at]),
    "set": ("SADD", lambda at: [f"m{at}"]),
    "set2": ("SADD", lambda at: [f"m{2 * at}"]),
    "zset": ("ZADD", lambda at: [at, f"m{at}"]),
    "zset2": ("ZADD", lambda at: [at, f"m{2 * at}"]),
    "lex": ("ZADD", lambda at: [0, f"m{at}"]),
    "geo": ("GEOADD", lambda at: [13 + at % 300 / 100, 52 + at // 300 / 100, f"m{at}"]),
    "hll": ("PFADD", lambda at: [f"m{at}"]),
    "hll2": ("PFADD", lambda at: [f"n{at}"]),
    "bloom": ("BF.MADD", lambda at: [f"m{at}"]),
}
# Collections that are small at each size.
FEW: dict[str, tuple[str, Words]] = {"few2": COLLECTIONS["set"], "zfew2": COLLECTIONS["zset"]}


def key(name: str) -> str:
    """Returns the key for a name that follows an @."""
    return TAGS.get(name, TAGS["2" if name.endswith("2") else ""]) + name


def has_size(row: str) -> bool:
    """Returns whether a row is measured at each size."""
    return bool(NAME.search(row)) or "VALUE" in row.split() or MANY in row


def spread(words: Sequence[str], size: Size | None) -> Iterator[str]:
    """Repeats the words that stand for many, each with its number in place of `#`."""
    for text in words:
        count = min(size.elements, MANY_MAX) if size and text.startswith(MANY) else 0
        yield from [text.removeprefix(MANY).replace("#", str(at)) for at in range(count)] or [text]


def word(text: str, size: Size | None) -> str | bytes:
    """Returns what a word of a row stands for."""
    known: dict[str, str | bytes] = {"SCRIPT:text": SCRIPT, "SCRIPT:sha": hashlib.sha1(SCRIPT.encode()).hexdigest(), "LIBRARY": LIBRARY}
    if text in known or not size:
        return known.get(text, text)
    if text == "VALUE":
        return string(size, 0)
    return NAME.sub(lambda found: key(found[1]), text.replace("MIDDLE", str(size.elements // 2)))


def string(size: Size, seed: int) -> bytes:
    """Returns a string that cannot be compressed."""
    return random.Random(seed).randbytes(size.string_bytes)


def patterns(size: Size) -> list[str]:
    """Returns the patterns that another client has subscribed to."""
    return [f"news:{at}:*" for at in range(min(size.elements, PATTERNS_MAX))]


def line(*words: object) -> bytes:
    """Encodes a request whose words may be numbers."""
    return bytes(request(*(it if isinstance(it, bytes) else str(it) for it in words)))


def drain(sock: socket.socket, requests: bytes, last: bytes = LAST, end: bytes = END) -> bytes:
    """Sends requests, and returns their replies. These are complete when the request `last` has got the reply `end`."""
    sock.sendall(requests + last)
    got = bytearray()
    while not got.endswith(end):
        if not (chunk := sock.recv(1 << 20)):
            raise BenchError(f"the connection was closed after {requests[:80]!r}")
        got += chunk
    return bytes(got[: -len(end)])


def requests(size: Size | None) -> Iterator[bytes]:
    """Yields the pipelines that replace all keys by those of a size, or by those of the rows without one."""
    yield line("FLUSHALL") + line("SCRIPT", "LOAD", SCRIPT) + line("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    if not size:
        yield b"".join(line("SET", f"key:{at}", at) for at in range(PLAIN_KEYS))
        yield line("SELECT", 1) + line("SET", "only", 1) + line("SELECT", 0)
        yield line("FT.CREATE", "products", "PREFIX", 1, "product:", "SCHEMA", "name", "TEXT", "price", "NUMERIC", "color", "TAG")
        colors = ("red", "green", "blue")
        yield b"".join(line("HSET", f"product:{at}", "name", f"item word{at % 50}", "price", at, "color", colors[at % 3]) for at in range(1000))
        return
    for first in range(0, size.elements, TOGETHER):
        some = range(first, min(first + TOGETHER, size.elements))
        yield b"".join(line(add, key(name), *(it for at in some for it in words(at))) for name, (add, words) in COLLECTIONS.items())
        yield b"".join(line("XADD", key(name), f"{at + 1}-0", "f", at) for at in some for name in ("stream", "log"))
    yield b"".join(line(add, key(name), *(it for at in range(SMALL.elements) for it in words(at))) for name, (add, words) in FEW.items())
    yield line("XGROUP", "CREATE", key("stream"), "group", 0) + line("XREADGROUP", "GROUP", "group", "worker", "STREAMS", key("stream"), ">")
    yield line("XGROUP", "CREATE", key("log"), "group", "$")
    yield line("SET", key("string"), string(size, 0)) + line("SET", key("string2"), string(size, 1))
    yield line("SET", key("zeros"), bytes(size.string_bytes - 1) + b"\1")
    numbers = list(range(min(size.elements, DOCUMENT_MAX)))
    document = json.dumps({"count": 1, "on": True, "name": "x", "numbers": numbers, "items": [{"id": at} for at in numbers]})
    yield line("JSON.SET", key("json"), "$", document) + line("JSON.SET", key("json2"), "$", document)
