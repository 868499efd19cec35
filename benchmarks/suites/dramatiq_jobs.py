"""The dramatiq load of transactions.py: each job sends the next one. Prints the number of jobs and the seconds."""

import itertools
import sys
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

host, port, clients, seconds = sys.argv[1:]
broker = RedisBroker(host=host, port=int(port))
dramatiq.set_broker(broker)
broker.declare_queue("default")
broker.flush_all()
done = itertools.count()


def run() -> None:
    """Counts itself."""
    next(done)
    job.send()


job = dramatiq.actor(run)
for _ in range(int(clients)):
    job.send()
worker = dramatiq.Worker(broker, worker_threads=8, worker_timeout=100)
began = time.monotonic()
worker.start()
time.sleep(float(seconds))
print(next(done), time.monotonic() - began)
worker.stop()
