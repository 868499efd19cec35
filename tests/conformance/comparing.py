"""Comparisons for replies that need not be identical, and actions for commands whose result each server may choose."""

import re
import time
from collections import Counter

from resp import Typed, encode, parse

# Texts of doubles that redis-server 7.0 prints with more digits than 7.4, or with an exponent.
DOUBLE = re.compile(rb"-?\d+\.\d+(e[+-]\d+)?|-?\d+e[+-]\d+|-?\d{17,}")


def content(reply):
    """Returns the elements of an array, a set or a map, or None for anything else."""
    if isinstance(reply, list):
        return reply
    return reply[1] if isinstance(reply, Typed) and isinstance(reply[1], list) else None


def kind(reply):
    return reply[0] if isinstance(reply, Typed) else type(reply)


def unsigned(reply):
    """Removes differences between releases. Negative zeros: redis-server itself keeps them in large sorted sets only. The
    texts of doubles are parsed."""
    if isinstance(reply, list):
        return [unsigned(item) for item in reply]
    if isinstance(reply, Typed):
        if reply[0] == "-" and b" Unbalanced " in reply[1]:
            return "the error of XREAD that has another text since Redis 7.2"
        if reply[0] == "-" and reply[1].endswith(b" command from script"):
            # Valkey leaves the name out.
            return Typed(("-", reply[1].replace(b" Redis ", b" ")))
        return Typed((reply[0], unsigned(reply[1])))
    if isinstance(reply, bytes) and DOUBLE.fullmatch(reply):
        return float(reply)
    return b"0" if reply == b"-0" else reply


def same(mine, theirs):
    return mine == theirs or unsigned(mine) == unsigned(theirs)


def compare_checked(mine, theirs):
    """Compares replies to commands that check their arguments before they look at the key, which 7.0 does not."""
    is_wrong_type = kind(theirs) == "-" and theirs[1].startswith(b"WRONGTYPE")
    return same(mine, theirs) or (kind(mine) == "-" and (is_wrong_type or theirs in (0, -1)))


def compare_unordered(mine, theirs):
    """Compares elements in any order."""
    if kind(mine) != kind(theirs) or content(mine) is None or content(theirs) is None:
        return same(mine, theirs)
    return Counter(map(repr, content(unsigned(mine)))) == Counter(map(repr, content(unsigned(theirs))))


def compare_sorted(mine, theirs):
    """Compares replies to SORT. An error left from an earlier command is ignored: see upstream/redis-sort-errno.sh.

    With ALPHA, redis-server compares texts only up to their first zero byte, so LIMIT may select other elements."""
    stale = Typed(("-", b"ERR One or more scores can't be converted into double"))
    items = [*(content(mine) or ()), *(content(theirs) or ())]
    if any(isinstance(item, bytes) and b"\0" in item for item in items):
        return kind(mine) == kind(theirs) and len(content(mine)) == len(content(theirs))
    return same(mine, theirs) or (theirs == stale and kind(mine) != "-")


def pairs(items):
    """Returns the names and values of an array or of pairs."""
    if all(isinstance(item, list) and len(item) == 2 for item in items):
        return sorted(map(repr, items))
    return sorted(map(repr, zip(items[::2], items[1::2])))


def compare_pairs(mine, theirs):
    """Compares names with their values, in any order."""
    if kind(mine) != kind(theirs) or content(mine) is None or content(theirs) is None:
        return same(mine, theirs)
    return len(content(mine)) == len(content(theirs)) and pairs(content(mine)) == pairs(content(theirs))


class Round:
    """The start of the round. The times of the two servers may differ by at most the time since then."""

    began = 0.0


def near(second):
    """Returns a comparison of times, whose unit is given by the number of units in a `second`."""

    def compare(mine, theirs):
        if mine == theirs or not (isinstance(mine, int) and isinstance(theirs, int)):
            return same(mine, theirs)
        return min(mine, theirs) > 0 and abs(mine - theirs) <= second * (1 + time.monotonic() - Round.began)

    return compare


# Fields that depend on the current time, or on how a stream is stored, or that redis-server 7.4 counts in another way.
TIMES = {b"idle", b"seen-time", b"radix-tree-keys", b"radix-tree-nodes", b"lag", b"entries-read"}
# Fields that redis-server 7.0 does not have yet.
NEWER = {b"inactive", b"active-time"}


def is_empty_handed(item):
    """Returns whether this is a consumer without pending entries. Since 7.2, a consumer exists from its first request
    on, even if it got no entry."""
    items = content(item) or []
    is_consumer = b"idle" in items or b"seen-time" in items
    return is_consumer and any(items[at : at + 2] in ([b"pending", 0], [b"pel-count", 0]) for at in range(len(items)))


def without_times(reply):
    """Returns a reply of XINFO without the fields that differ between runs or releases."""
    items = content(reply)
    if items is None:
        # This is a time since 1970.
        return "time" if isinstance(reply, int) and reply > 10**12 and reply < 10**13 else reply
    items = [item for item in items if not is_empty_handed(item)]
    newer = {at + more for at, item in enumerate(items) if isinstance(item, bytes) and item in NEWER for more in (0, 1)}
    items = [item for at, item in enumerate(items) if at not in newer]
    kept = [without_times(item) for item in items]
    for at, item in enumerate(items[:-1]):
        if isinstance(item, bytes) and item in TIMES:
            kept[at + 1] = "time"
        if item == b"consumers" and isinstance(items[at + 1], int):
            kept[at + 1] = "number"
    return kind(reply), kept


def compare_info(mine, theirs):
    return without_times(mine) == without_times(theirs)


def compare_created(mine, theirs):
    """Compares whether XGROUP CREATECONSUMER has created a consumer: see `is_empty_handed`."""
    return same(mine, theirs) or {mine, theirs} == {0, 1}


def compare_pending(mine, theirs):
    """Compares entries of XPENDING: id, consumer, idle time, deliveries."""
    if not isinstance(mine, list) or not isinstance(theirs, list):
        return same(mine, theirs)
    return [[*entry[:2], *entry[3:]] for entry in mine] == [[*entry[:2], *entry[3:]] for entry in theirs]


def compare_claimed(mine, theirs):
    """Compares replies of XREADGROUP with CLAIM, whose entries are id, fields, idle time and deliveries."""

    def timeless(reply):
        items = content(reply)
        if items is None:
            return reply
        is_entry = len(items) == 4 and isinstance(items[2], int)
        return kind(reply), [item > 10**12 if is_entry and at == 2 else timeless(item) for at, item in enumerate(items)]

    return timeless(unsigned(mine)) == timeless(unsigned(theirs))


COMPARISONS = {None: same} | {name[8:]: value for name, value in list(globals().items()) if name.startswith("compare_")}
COMPARISONS |= {"seconds": near(1), "milliseconds": near(1000)}

# Each action is given Larder, redis-server and a command of the table. Afterwards, both servers must have the same
# keys. An action returns the replies of Larder and of redis-server if they are inconsistent.

ALL_OF = {
    b"set": (b"SMEMBERS",),
    b"hash": (b"HGETALL",),
    b"zset": (b"ZRANGE", 0, -1, b"WITHSCORES"),
    b"list": (b"LRANGE", 0, -1),
    b"string": (b"GET",),
    b"stream": (b"XRANGE", b"-", b"+"),
}


def type_of(server, key):
    return server.ask(b"TYPE", key)[1]


def everything(server, key, type_name):
    """Returns the content of a key, in a defined order."""
    command, *options = ALL_OF[type_name]
    reply = server.ask(command, key, *options)
    items = content(reply)
    if type_name == b"set":
        return sorted(items)
    if type_name == b"hash":
        return pairs(items)
    return unsigned(reply)


def do_random_key(larder, redis, words):
    found = larder.ask(*words)
    size = redis.ask(b"DBSIZE")
    if (isinstance(found, bytes) and redis.ask(b"EXISTS", found) == 1) or (size == 0 and found == redis.ask(*words)):
        return None
    return found, redis.ask(b"KEYS", b"*")


def iterate(server, *words):
    """Returns all elements that a SCAN command returns, from the first cursor to the last one."""
    cursor, found = b"0", []
    for _ in range(100_000):
        command, *rest = words
        reply = server.ask(command, *rest, cursor, b"COUNT", 7)
        if not isinstance(reply, list):
            return reply
        cursor = reply[0]
        found += reply[1]
        if cursor == b"0":
            return found
    return Typed(("-", b"the cursor never returns to 0"))


def do_scan_keys(larder, redis, words):
    found, expected = iterate(larder, b"SCAN"), redis.ask(b"KEYS", b"*")
    return None if set(found) == set(expected) else (found, expected)


def do_scan(larder, redis, words):
    """Checks that HSCAN, SSCAN and ZSCAN return each element at least once, with its value."""
    found, expected = (unsigned(iterate(server, *words)) for server in (larder, redis))
    if isinstance(found, list) and isinstance(expected, list):
        if words[0] != b"SSCAN":
            found, expected = (set(zip(items[::2], items[1::2])) for items in (found, expected))
        return None if set(found) == set(expected) else (sorted(found), sorted(expected))
    return None if found == expected else (found, expected)


def do_set_last_id(larder, redis, words):
    """Sends XSETID to redis-server only if Larder accepts it: 7.0 also takes an id below those of deleted entries."""
    reply = larder.ask(*words)
    if kind(reply) == "-":
        return None
    other = redis.ask(*words)
    return None if reply == other else (reply, other)


def do_expire_now(larder, redis, words):
    replies = [server.ask(*words[:2], 1) for server in (larder, redis)]
    time.sleep(0.004)
    replies += [server.ask(b"EXISTS", words[1]) for server in (larder, redis)]
    return None if replies[0] == replies[1] and replies[2] == replies[3] else (replies[::2], replies[1::2])


def do_dump_and_restore(larder, redis, words):
    """Restores on each server what the other one has dumped."""
    key, copy = words[1], words[1] + b"copy"
    payloads = larder.ask(b"DUMP", key), redis.ask(b"DUMP", key)
    if not all(isinstance(payload, bytes) for payload in payloads):
        return None if payloads[0] == payloads[1] else payloads
    type_name = type_of(redis, key)
    expected = everything(redis, key, type_name)
    for server, payload in ((redis, payloads[0]), (larder, payloads[1])):
        restored = server.ask(b"RESTORE", copy, 0, payload, b"REPLACE")
        found = everything(server, copy, type_name) if restored == Typed(("+", b"OK")) else restored
        server.ask(b"DEL", copy)
        if found != expected:
            by, where = ("Larder", "redis-server") if server is redis else ("redis-server", "Larder")
            return [f"dumped by {by}, restored by {where}:".encode(), found], expected
    return None


def do_pop_random(larder, redis, words):
    before = redis.ask(b"SCARD", words[1])
    if not isinstance(before, int) or len(words) > 2 and not words[2].isdigit():
        replies = larder.ask(*words), redis.ask(*words)
        return None if replies[0] == replies[1] else replies
    reply = larder.ask(*words)
    popped = [reply] if isinstance(reply, bytes) else content(reply) or []
    wanted = min(before, int(words[2])) if len(words) > 2 else min(before, 1)
    gone = redis.ask(b"SREM", words[1], *popped) if popped else 0
    return None if gone == len(popped) == wanted else (reply, f"{gone} of these were there, {wanted} are wanted".encode())


def do_random_members(larder, redis, words):
    """Checks SRANDMEMBER, HRANDFIELD and ZRANDMEMBER: the members are distinct, unless the count is negative."""
    reply, other = larder.ask(*words), redis.ask(*words)
    found, theirs = content(reply), content(other)
    if found is None or theirs is None:
        # The reply is a single member, an error, or null.
        alike = kind(reply) == kind(other) and (isinstance(reply, bytes) or reply == other)
        found = [reply] if alike and isinstance(reply, bytes) else []
    else:
        distinct = len(words) < 3 or words[2].startswith(b"-") or len(set(found)) == len(found)
        alike = kind(reply) == kind(other) and len(found) == len(theirs) and distinct
    command = {b"SRANDMEMBER": b"SMEMBERS", b"HRANDFIELD": b"HKEYS", b"ZRANDMEMBER": b"ZRANGE"}[words[0]]
    members = content(redis.ask(command, words[1], *((0, -1) if command == b"ZRANGE" else ())))
    return None if alike and set(found) <= set(members or []) else (reply, other)


def do_add_now(larder, redis, words):
    """Adds an entry with an id of the server's clock, to a stream that no other command uses."""
    key = words[1] + b"now"
    added = larder.ask(b"XADD", key, b"*", b"f", b"v")
    other = redis.ask(b"XADD", key, added if isinstance(added, bytes) else b"*", b"f", b"v")
    return None if added == other and abs(int(added.split(b"-")[0]) / 1000 - time.time()) < 60 else (added, other)


ACTIONS = {name[3:]: value for name, value in list(globals().items()) if name.startswith("do_")}
