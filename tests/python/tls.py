"""redis-py over TLS. Arguments: the addresses of a coordinator and of a node; the certificates are in the directory."""

import sys

import redis

options = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
plain = redis.Redis.from_url(f"rediss://{sys.argv[1]}", **options)
aware = redis.RedisCluster.from_url(f"rediss://{sys.argv[2]}", **options)
values = {f"py:{number}": b"x" * 1000 * number for number in range(50)}
with plain.pipeline(transaction=False) as pipeline:
    for key, value in values.items():
        pipeline.set(key, value)
    assert all(pipeline.execute())
assert {key: aware.get(key) for key in values} == values
print(len(aware.get_nodes()), "nodes")
