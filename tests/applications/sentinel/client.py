"""redis-py, for run.py."""

import json
import sys
import time

import redis

settings = json.loads(sys.argv[1])
options = settings["login"] | {"socket_timeout": 5}
if settings["ca"]:
    options |= {"ssl": True, "ssl_ca_certs": settings["ca"]}
addresses = [(host, settings["port"]) for host in settings["hosts"]]
# By default, it tries a Sentinel that is down for seconds before it asks the next one.
sentinel = redis.Sentinel(addresses, sentinel_kwargs=options | {"retry": None}, **options)
master, replica = sentinel.master_for("mymaster"), sentinel.slave_for("mymaster")

for line in sys.stdin:
    while True:
        try:
            master.sadd("lines", line)
            print(replica.scard("lines"), f"laddr={master.client_info()['laddr']} ", flush=True)
            break
        except redis.RedisError as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.2)
