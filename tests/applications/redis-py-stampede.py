"""The recipe of docs/cache.md for redis-py, through a coordinator and as a cluster-aware client of the nodes."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis

HOST, PORT = os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])
CALLERS = 12

recipe = {}
exec(Path(os.environ["DOCS"], "cache.md").read_text().split("```python\n")[1].split("```")[0], recipe)
cached = recipe["cached"]


def check(r, key, servers):
    calls = []

    def compute():
        calls.append(key)
        if len(calls) > 1:
            return b"first"
        while sum(server.info("clients")["blocked_clients"] for server in servers) < CALLERS - 1:
            time.sleep(0.01)
        raise LookupError("the database is down")

    with ThreadPoolExecutor(CALLERS) as pool:
        results = [pool.submit(cached, r, key, compute) for _ in range(CALLERS)]
    assert [type(one.exception()) for one in results if one.exception()] == [LookupError]
    assert [one.result() for one in results if not one.exception()] == [b"first"] * (CALLERS - 1)
    assert len(calls) == 2

    def refresh():
        assert cached(r, key, None) == b"first"
        return b"second"

    r.expire(key, 29)
    assert cached(r, key, refresh) == b"second"
    assert r.get(key) == b"second"
    assert r.ttl(key) > 200

    def overtaken():
        r.delete(key)
        return b"old"

    r.delete(key)
    assert cached(r, key, overtaken) == b"old"
    assert r.get(key) is None


for protocol in (2, 3):
    plain = redis.Redis(HOST, PORT, protocol=protocol, socket_timeout=30)
    check(plain, "page", [plain])
cluster = redis.RedisCluster(HOST, int(os.environ["NODE_PORT"]), socket_timeout=30)
for name in "abc":
    check(cluster, name, [node.redis_connection for node in cluster.get_primaries()])
