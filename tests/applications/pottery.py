"""pottery: Python's containers in Redis, locks, cached functions and probabilistic sets."""

import os

from pottery import (
    BloomFilter, HyperLogLog, NextID, RedisCounter, RedisDeque, RedisDict, RedisList, RedisSet, RedisSimpleQueue,
    Redlock, redis_cache,
)
from redis import Redis

redis = Redis.from_url(os.environ["REDIS_URL"])

user = RedisDict({"name": "Ann", "city": "Berlin"}, redis=redis, key="user:1")
user["city"] = "Rome"
assert user == {"name": "Ann", "city": "Rome"} and user.pop("city") == "Rome" and len(user) == 1

red = RedisSet({"apple", "cherry"}, redis=redis, key="fruit:red")
sweet = RedisSet({"cherry", "mango"}, redis=redis, key="fruit:sweet")
assert red.intersection(sweet) == {"cherry"} and red.union(sweet) == {"apple", "cherry", "mango"}
red.update(sweet)
assert red == {"apple", "cherry", "mango"} and "mango" in red

jobs = RedisList(["a", "b", "c"], redis=redis, key="jobs")
jobs.insert(1, "urgent")
assert jobs[1:3] == ["urgent", "b"] and jobs.pop() == "c" and list(jobs) == ["a", "urgent", "b"]
last = RedisDeque([1, 2], redis=redis, key="last", maxlen=2)
last.append(3)
assert list(last) == [2, 3]
votes = RedisCounter("abracadabra", redis=redis, key="votes")
votes.update({"b": 4})
assert votes.most_common(1) == [("b", 6)]
queue = RedisSimpleQueue(redis=redis, key="queue")
queue.put({"id": 1})
assert queue.qsize() == 1 and queue.get() == {"id": 1}

lock = Redlock(key="import", masters={redis}, auto_release_time=10)
assert lock.acquire() and not Redlock(key="import", masters={redis}).acquire(blocking=False)
lock.extend()
assert 9 < lock.locked() <= 10
lock.release()
assert not lock.locked()
ids = NextID(key="orders", masters={redis})
assert [next(ids) for _ in range(3)] == [1, 2, 3]

calls = []


@redis_cache(redis=redis, key="squares", timeout=60)
def square(number):
    calls.append(number)
    return number * number


assert [square(number) for number in (2, 3, 2)] == [4, 9, 4] and calls == [2, 3]
assert square.cache_info().hits == 1

seen = BloomFilter(num_elements=100, false_positives=0.001, redis=redis, key="seen")
seen.update({"ann", "bob"})
assert "ann" in seen and "eve" not in seen
visitors = HyperLogLog(redis=redis, key="visitors")
visitors.update(f"visitor {number}" for number in range(100))
assert 95 <= len(visitors) <= 105
