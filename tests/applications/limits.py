"""limits: every strategy, in a plain and an asynchronous program."""

import asyncio
import os
import time

from limits import parse
from limits.aio.storage import RedisStorage as AsyncRedisStorage
from limits.aio.strategies import STRATEGIES as ASYNC_STRATEGIES
from limits.storage import storage_from_string
from limits.strategies import STRATEGIES

url = os.environ["REDIS_URL"]
per_minute, per_second = parse("3/minute"), parse("2/second")
storage = storage_from_string(url)
assert storage.check()

for name, strategy in STRATEGIES.items():
    limiter = strategy(storage)
    for user in range(5):  # On several nodes.
        item = (per_minute, name, str(user))
        assert limiter.test(*item)
        assert [limiter.hit(*item) for _ in range(4)] == [True, True, True, False], name
        assert not limiter.test(*item)
        window = limiter.get_window_stats(*item)
        assert window.remaining == 0 and window.reset_time < time.time() + 61, name
        limiter.clear(*item)
        assert limiter.hit(*item, cost=3) and not limiter.hit(*item), name

    while limiter.hit(per_second, name):
        pass
    time.sleep(2.1)
    assert limiter.hit(per_second, name), f"{name}: the window did not move on"

# reset() deletes by pattern in a script.
storage.reset()
limiter = STRATEGIES["fixed-window"](storage)
assert all(limiter.hit(per_minute, str(user)) for user in range(10))
assert storage.reset() == 10


async def main():
    storage = AsyncRedisStorage(f"async+{url}")
    for name, strategy in ASYNC_STRATEGIES.items():
        limiter = strategy(storage)
        assert [await limiter.hit(per_minute, "async", name) for _ in range(4)] == [True, True, True, False], name


asyncio.run(main())
