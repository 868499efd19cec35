"""django-redis: a cache for Django that also offers locks, patterns, sets, hashes and sorted sets."""

import os

import django
from django.conf import settings

server = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": os.environ["REDIS_URL"], "KEY_PREFIX": "shop"}
settings.configure(CACHES={"default": server})
django.setup()

from django.core.cache import cache

values = {f"user:{number}": {"id": number} for number in range(50)}
cache.set_many(values, timeout=60)
assert cache.get_many(values) == values
assert set(cache.keys("user:*")) == set(cache.iter_keys("user:*", itersize=10)) == set(values)
assert cache.delete_many(["user:0", "user:1"]) == 2
assert cache.delete_pattern("user:1*") == 10
assert len(cache.keys("*")) == 38

assert cache.set("code", "first", timeout=60, nx=True) and not cache.set("code", "second", nx=True)
assert cache.add("visits", 1) and not cache.add("visits", 1)
assert cache.incr("visits", 4) == 5 and cache.decr("visits", 2) == 3
try:
    cache.incr("nothing")
    raise AssertionError("counted a key that is not there")
except ValueError:
    pass
assert cache.incr("nothing", ignore_key_check=True) == 1
assert cache.get_or_set("made", lambda: "now") == "now" and "made" in cache
assert cache.incr_version("made") == 2 and cache.get("made", version=2) == "now"

cache.set("token", "x", timeout=60)
assert 50 < cache.ttl("token") <= 60 and 50_000 < cache.pttl("token") <= 60_000
assert cache.persist("token") and cache.ttl("token") is None
assert cache.expire("token", 30) and cache.pexpire("token", 20_000) and cache.ttl("token") <= 20
assert cache.touch("token", 90) and cache.ttl("token") > 80

with cache.lock("import", timeout=10):
    assert not cache.lock("import", timeout=10).acquire(blocking=False)
assert cache.lock("import", timeout=10).acquire(blocking=False)

cache.sadd("tags", "red", "green")
cache.sadd("more", "green", "blue")
assert cache.smembers("tags") == {"red", "green"} and cache.scard("tags") == 2
assert cache.sismember("tags", "red") and cache.smismember("tags", "red", "blue") == [True, False]
assert cache.sunion("tags", "more") == {"red", "green", "blue"}
assert cache.sinter("tags", "more") == {"green"} and cache.sdiff("tags", "more") == {"red"}
assert cache.srandmember("tags") in {"red", "green"} and set(cache.sscan_iter("tags")) == {"red", "green"}
assert cache.srem("tags", "red") == 1 and cache.spop("tags") == "green"

cache.sadd("day:open", "a", "b")
assert cache.smove("day:open", "day:closed", "a")
assert cache.sunionstore("day:all", "day:open", "day:closed") == 2
assert cache.sinterstore("day:both", "day:open", "day:closed") == 0
assert cache.sdiffstore("day:left", "day:all", "day:closed") == 1

cache.hset("user", "name", "Ann")
assert cache.hlen("user") == 1 and cache.hexists("user", "name") and cache.hkeys("user") == ["name"]
assert cache.hdel("user", "name") == 1

cache.zadd("scores", {"ann": 3, "bob": 1, "eve": 2})
assert cache.zrange("scores", 0, -1) == ["bob", "eve", "ann"] and cache.zrevrange("scores", 0, 0) == ["ann"]
assert cache.zincrby("scores", 5, "bob") == 6 and cache.zscore("scores", "bob") == 6 and cache.zrank("scores", "bob") == 2
assert cache.zcard("scores") == 3 and cache.zcount("scores", 2, 3) == 2
assert cache.zrangebyscore("scores", 2, 3) == ["eve", "ann"] and cache.zrevrangebyscore("scores", 3, 2) == ["ann", "eve"]
assert cache.zpopmin("scores") == ("eve", 2)
assert cache.zrem("scores", "ann") == 1 and cache.zremrangebyscore("scores", 0, 9) == 1

cache.clear()
assert cache.keys("*") == []
