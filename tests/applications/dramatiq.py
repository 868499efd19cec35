"""dramatiq: a worker, results, retries, delayed messages, groups, pipelines and rate limits."""

import os
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter, WindowRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as LimiterBackend
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

url = os.environ["REDIS_URL"]
broker = RedisBroker(url=url)
broker.add_middleware(Results(backend=RedisBackend(url=url)))
dramatiq.set_broker(broker)
attempts = []


@dramatiq.actor(store_results=True)
def add(left, right):
    return left + right


@dramatiq.actor(store_results=True, max_retries=3, min_backoff=50)
def unsteady():
    attempts.append(1)
    if len(attempts) < 3:
        raise ConnectionError("not yet")
    return len(attempts)


worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=100)
worker.start()
try:
    messages = [add.send(number, 1) for number in range(20)]
    assert [message.get_result(block=True, timeout=10_000) for message in messages] == list(range(1, 21))
    assert unsteady.send().get_result(block=True, timeout=10_000) == 3

    start = time.monotonic()
    assert add.send_with_options(args=(1, 1), delay=500).get_result(block=True, timeout=10_000) == 2
    assert time.monotonic() - start > 0.5

    group = dramatiq.group(add.message(number, number) for number in range(5)).run()
    assert list(group.get_results(block=True, timeout=10_000)) == [0, 2, 4, 6, 8]
    assert (add.message(1, 2) | add.message(3)).run().get_result(block=True, timeout=10_000) == 6
    broker.join("default", timeout=10_000)
finally:
    worker.stop()

limits = LimiterBackend(url=url)
one = ConcurrentRateLimiter(limits, "report", limit=1)
with one.acquire():
    with one.acquire(raise_on_failure=False) as acquired:
        assert not acquired
with one.acquire() as acquired:
    assert acquired
window = WindowRateLimiter(limits, "mails", limit=2, window=30)


def send():
    with window.acquire(raise_on_failure=False) as acquired:
        return acquired


assert [send() for _ in range(3)] == [True, True, False]
