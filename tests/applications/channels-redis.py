"""channels-redis, for Django Channels: messages to one consumer and to groups, through both of its layers."""

import asyncio
import os

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

HOSTS = [os.environ["REDIS_URL"]]


async def chat(layer):
    ann, bob = await layer.new_channel(), await layer.new_channel()
    for room in range(10):
        await layer.group_add(f"room-{room}", ann)
        await layer.group_add(f"room-{room}", bob)
    await asyncio.sleep(0.2)  # One layer subscribes, but does not wait for the reply.

    await layer.send(ann, {"type": "chat", "text": "hello"})
    assert await asyncio.wait_for(layer.receive(ann), 5) == {"type": "chat", "text": "hello"}
    for room in range(10):
        await layer.group_send(f"room-{room}", {"type": "chat", "room": room})
        for channel in (ann, bob):
            assert await asyncio.wait_for(layer.receive(channel), 5) == {"type": "chat", "room": room}

    await layer.group_discard("room-1", bob)
    await layer.group_send("room-1", {"type": "chat", "text": "only Ann"})
    assert (await asyncio.wait_for(layer.receive(ann), 5))["text"] == "only Ann"
    try:
        await asyncio.wait_for(layer.receive(bob), 0.3)
        raise AssertionError("a message for a group that was left")
    except asyncio.TimeoutError:
        pass
    await layer.flush()


async def main():
    await chat(RedisPubSubChannelLayer(hosts=HOSTS))
    # This layer runs scripts that do not name their keys.
    await chat(RedisChannelLayer(hosts=HOSTS))


asyncio.run(main())
