"""valkey-glide: batches, transactions, scripts, blocking reads, publish and subscribe."""

import asyncio
import os

from glide import Batch, ConditionalChange, ExpirySet, ExpiryType, GlideClient, GlideClientConfiguration, NodeAddress, Script

servers = [NodeAddress(os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))]


async def main():
    client = await GlideClient.create(GlideClientConfiguration(servers, request_timeout=5000))
    assert await client.mset({f"user:{number}": str(number) for number in range(50)}) == "OK"
    assert await client.mget([f"user:{number}" for number in range(50)]) == [str(number).encode() for number in range(50)]
    found, cursor = set(), b"0"
    while True:
        cursor, keys = await client.scan(cursor, match="user:*")
        found.update(keys)
        if cursor == b"0":
            break
    assert len(found) == 50

    once = {"conditional_set": ConditionalChange.ONLY_IF_DOES_NOT_EXIST, "expiry": ExpirySet(ExpiryType.SEC, 60)}
    assert await client.set("session", "x", **once) == "OK" and await client.set("session", "y", **once) is None
    assert 50 < await client.ttl("session") <= 60

    batch = Batch(is_atomic=True)
    batch.incr("page:hits").hset("page:info", {"title": "News"}).hgetall("page:info")
    assert await client.exec(batch, raise_on_error=True) == [1, 1, {b"title": b"News"}]

    script = Script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
    assert await client.invoke_script(script, keys=["visits"], args=["5"]) == 5
    await client.script_flush()
    assert await client.invoke_script(script, keys=["visits"], args=["5"]) == 10

    other = await GlideClient.create(GlideClientConfiguration(servers))
    waiting = asyncio.create_task(other.blpop(["jobs"], 5))
    await client.rpush("jobs", ["resize"])
    assert await waiting == [b"jobs", b"resize"]

    exact = GlideClientConfiguration.PubSubChannelModes.Exact
    channels = GlideClientConfiguration.PubSubSubscriptions({exact: {"news"}}, None, None)
    subscriber = await GlideClient.create(GlideClientConfiguration(servers, pubsub_subscriptions=channels))
    while await client.publish("hello", "news") == 0:  # Until it has subscribed.
        await asyncio.sleep(0.01)
    assert (await asyncio.wait_for(subscriber.get_pubsub_message(), 5)).message == b"hello"
    for connection in (client, other, subscriber):
        await connection.close()


asyncio.run(main())
