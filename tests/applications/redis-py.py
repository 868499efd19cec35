"""redis-py: locks, transactions, scripts, publish and subscribe."""

import os
import threading

import redis
from redis.exceptions import LockError, LockNotOwnedError, WatchError

client = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)

# A lock belongs to the client that took it, until it is released or expires.
lock = client.lock("lock:report", timeout=10)
assert lock.acquire()
assert not client.lock("lock:report").acquire(blocking=False)
lock.extend(20)
assert 25 < client.ttl("lock:report") <= 30
lock.reacquire()
assert client.ttl("lock:report") <= 10
client.set("lock:report", "somebody else")
try:
    lock.release()
    raise AssertionError("released a lock of somebody else")
except LockNotOwnedError:
    pass
client.delete("lock:report")

# Threads that read, add and write under a lock lose no update.
client.set("balance", 0)


def deposit():
    own = redis.Redis.from_url(os.environ["REDIS_URL"])
    for _ in range(10):
        with own.lock("lock:balance", timeout=10, sleep=0.005):
            own.set("balance", int(own.get("balance")) + 1)


threads = [threading.Thread(target=deposit) for _ in range(4)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
assert client.get("balance") == "40"

try:
    with client.lock("lock:short", timeout=0.05):
        threading.Event().wait(0.1)
    raise AssertionError("the lock should have expired")
except LockError:
    pass

# A transaction whose watched key was written by another client executes nothing.
with client.pipeline() as pipeline:
    pipeline.watch("cart:items")
    client.set("cart:items", 1)
    pipeline.multi()
    pipeline.incr("cart:items").incr("cart:version")
    try:
        pipeline.execute()
        raise AssertionError("a watched key had changed")
    except WatchError:
        assert not client.exists("cart:version")


def buy(pipeline):
    items = int(pipeline.get("cart:items"))
    pipeline.multi()
    pipeline.set("cart:items", items + 1).get("cart:items")


assert client.transaction(buy, "cart:items") == [True, "2"]

# The client loads a script again that the server no longer knows.
at_most = client.register_script("if redis.call('INCR', KEYS[1]) > tonumber(ARGV[1]) then return 0 end return 1")
assert [at_most(["visits"], [2]) for _ in range(3)] == [1, 1, 0]
client.script_flush()
assert at_most(["visits"], [9]) == 1

# A pipeline sends commands for keys of all nodes in one round trip.
with client.pipeline(transaction=False) as pipeline:
    for number in range(100):
        pipeline.set(f"user:{number}", number)
    assert all(pipeline.execute())
assert sorted(client.scan_iter("user:*")) == sorted(f"user:{number}" for number in range(100))

with client.pubsub(ignore_subscribe_messages=True) as pubsub:
    pubsub.subscribe("news")
    pubsub.psubscribe("weather:*")
    for _ in range(2):  # Wait for both replies: messages only arrive after that.
        assert pubsub.get_message(timeout=5) is None
    assert client.publish("news", "hello") == 1
    assert client.publish("weather:berlin", "rain") == 1
    messages = [pubsub.get_message(timeout=5) for _ in range(2)]
    assert {(message["channel"], message["data"]) for message in messages} == {("news", "hello"), ("weather:berlin", "rain")}
