"""takeover.py ADDRESS PID: kills the only owner of a cluster. Clients that were given no other address go on."""

import os
import signal
import sys
import time

from redis.cluster import LoadBalancingStrategy, RedisCluster
from redis.exceptions import RedisClusterException, RedisError

clients = [
    RedisCluster.from_url(f"redis://{sys.argv[1]}", load_balancing_strategy=strategy)
    for strategy in (None, *LoadBalancingStrategy)
]
for number, client in enumerate(clients):
    assert len(client.get_replicas()) == 1
    for value in range(10):
        client.set(f"key:{number}", value)
        assert client.get(f"key:{number}") == b"%d" % value

os.kill(int(sys.argv[2]), signal.SIGKILL)
deadline = time.monotonic() + 20
for number, client in enumerate(clients):
    while True:
        try:
            client.set("after", number)
            assert client.get(f"key:{number}") == b"9"
            break
        except (RedisError, RedisClusterException):
            assert time.monotonic() < deadline
            time.sleep(0.05)
