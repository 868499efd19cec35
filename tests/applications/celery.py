"""Celery: a worker, results, retries, groups, chords, delayed tasks, and remote control."""

import os
import subprocess
import sys
import time

from celery import Celery, chain, chord, group
from kombu import Queue

app = Celery("shop", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
app.conf.update(
    broker_connection_retry_on_startup=True,
    task_queues=[Queue("celery"), Queue("short-lived", expires=60)],
    task_default_queue="celery",
)


@app.task
def add(left, right):
    return left + right


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True, max_retries=3)
def unsteady(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task
def broken():
    raise ValueError("no such order")


def main():
    results = [add.delay(number, 1) for number in range(20)]
    assert [result.get(timeout=30) for result in results] == list(range(1, 21))
    assert add.apply_async((1, 1), queue="short-lived").get(timeout=10) == 2
    assert add.apply_async((2, 2), priority=9).get(timeout=10) == 4
    assert unsteady.delay().get(timeout=20) == 2
    try:
        broken.delay().get(timeout=10)
        raise AssertionError("the task should have failed")
    except ValueError as error:
        assert "no such order" in str(error)

    assert chain(add.s(1, 2), add.s(3), add.s(4)).delay().get(timeout=10) == 10
    assert group(add.s(number, number) for number in range(5)).delay().get(timeout=10) == [0, 2, 4, 6, 8]
    assert chord((add.s(number, number) for number in range(5)), total.s()).delay().get(timeout=10) == 20

    start = time.monotonic()
    assert add.apply_async((5, 5), countdown=1).get(timeout=10) == 10
    assert time.monotonic() - start >= 1

    (reply,) = app.control.broadcast("ping", reply=True, limit=1, timeout=10)
    assert list(reply.values()) == [{"ok": "pong"}]


if sys.argv[1:]:
    app.worker_main(sys.argv[1:])
else:
    worker = subprocess.Popen([sys.executable, __file__, "worker", "--concurrency=2", "--loglevel=WARNING"])
    try:
        main()
    finally:
        worker.terminate()
        worker.wait(20)
