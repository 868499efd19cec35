"""client.py LIBRARY PORT HOST...: writes and reads through a cluster client until the input ends. See run.py.

A server that stops closes its connections, so errors of the network are only counted. An error reply fails the test.
"""

import itertools
import select
import sys

LIBRARY, PORT, *HOSTS = sys.argv[1:]
KEYS = [f"key:{number}" for number in range(30)]
CODE = "#!lua name=lib\nredis.register_function{function_name='read', callback=function(keys) return redis.call('get', keys[1]) end, flags={'no-writes'}}"

if LIBRARY == "redis-py":
    import redis
    from redis.cluster import ClusterNode, LoadBalancingStrategy

    seeds = [ClusterNode(host, int(PORT)) for host in HOSTS]
    client = redis.RedisCluster(startup_nodes=seeds, load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN_REPLICAS)
    broken = (redis.ConnectionError, redis.TimeoutError)
    client.function_load(CODE)

    def call_function(key):
        return client.fcall_ro("read", 1, key)

    def scan():
        return set(client.scan_iter())
else:
    import asyncio

    import glide

    class Waiting:
        """Makes the methods of an asynchronous client wait for their results."""

        def __getattr__(self, name):
            return lambda *args, **options: loop.run_until_complete(getattr(inner, name)(*args, **options))

    seeds = [glide.NodeAddress(host, int(PORT)) for host in HOSTS]
    settings = glide.GlideClusterClientConfiguration(seeds, read_from=glide.ReadFrom.PREFER_REPLICA, request_timeout=7000)
    loop = asyncio.new_event_loop()
    inner, client = loop.run_until_complete(glide.GlideClusterClient.create(settings)), Waiting()
    broken = (glide.ConnectionError, glide.TimeoutError)
    client.function_load(CODE)

    def call_function(key):
        return client.fcall_ro("read", [key])

    def scan():
        cursor, found = glide.ClusterScanCursor(), set()
        while not cursor.is_finished():
            cursor, keys = client.scan(cursor)
            found.update(keys)
        return found


errors = 0
for number in itertools.count(1):
    try:
        for key in KEYS:
            client.set(key, str(number))
            assert client.get(key) == call_function(key) == str(number).encode(), key
        assert scan() == {key.encode() for key in KEYS}
        print(f"{number} rounds, {errors} errors of the network", flush=True)
    except broken:
        errors += 1
    if select.select([sys.stdin], [], [], 0.01)[0]:
        break
