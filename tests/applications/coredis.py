"""coredis: pipelines, transactions, scripts, locks, publish and subscribe, and client-side caching."""

import asyncio
import os

import coredis
from coredis.cache import LRUCache

url = os.environ["REDIS_URL"]


async def main():
    async with coredis.Redis.from_url(url, decode_responses=True) as client:
        assert await client.mset({f"user:{number}": str(number) for number in range(50)})
        assert await client.mget([f"user:{number}" for number in range(50)]) == tuple(str(number) for number in range(50))
        assert len({key async for key in client.scan_iter("user:*")}) == 50

        async with client.pipeline(transaction=True) as pipeline:
            added, hits = pipeline.incr("page:hits"), pipeline.get("page:hits")
        assert (await added, await hits) == (1, "1")

        script = client.register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
        assert await script(["visits"], [5]) == 5
        await client.script_flush()
        assert await script(["visits"], [5]) == 10

        async with client.lock("import", timeout=10):
            assert not await client.lock("import", timeout=10, blocking=False).acquire()

        async with client.pubsub(channels=["news"], ignore_subscribe_messages=True) as pubsub:
            assert await client.publish("news", "hello") == 1
            assert (await asyncio.wait_for(anext(pubsub), 5))["data"] == "hello"

        cache = LRUCache()
        async with coredis.Redis.from_url(url, decode_responses=True, cache=cache) as reader:
            keys = [f"user:{number}" for number in range(20)]  # On all nodes.
            for _ in range(2):
                assert [await reader.get(key) for key in keys] == [key[5:] for key in keys]
            assert sum(cache.stats.hits.values()) == 20
            for key in keys:
                await client.set(key, "new")
            for _ in range(500):  # The messages about changes arrive shortly after them.
                if [await reader.get(key) for key in keys] == ["new"] * 20:
                    break
                await asyncio.sleep(0.01)
            else:
                raise AssertionError("the cache still has old values")


asyncio.run(main())
