"""Celery loses no task while a cache beside it is overwritten."""

import os
import subprocess
import sys
import time

from celery import Celery
from redis import Redis

TASKS = 200
URL = os.environ["REDIS_URL"]
redis = Redis.from_url(URL)
app = Celery("shop", broker=URL)
app.conf.update(broker_connection_retry_on_startup=True, task_acks_late=True)


@app.task(name="double")
def double(number):
    redis.rpush("done", 2 * number)


def overwrite_cache():
    subprocess.run([os.environ["OVERWRITE_CACHE"]], check=True)


if sys.argv[1:]:
    app.worker_main(sys.argv[1:])
else:
    for number in range(TASKS):
        double.delay(number)
    overwrite_cache()
    worker = subprocess.Popen([sys.executable, __file__, "worker", "--concurrency=2", "--loglevel=WARNING"])
    try:
        overwrite_cache()
        deadline = time.monotonic() + 40
        while redis.llen("done") < TASKS and time.monotonic() < deadline:
            time.sleep(0.05)
        assert sorted(map(int, redis.lrange("done", 0, -1))) == list(range(0, 2 * TASKS, 2))
    finally:
        worker.terminate()
        worker.wait(20)
