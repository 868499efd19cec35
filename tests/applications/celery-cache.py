"""Celery loses no task and no result while a cache in another database is overwritten."""

import os
import subprocess
import sys

from celery import Celery

TASKS = 200
URL = os.environ["REDIS_URL"] + "/1"
app = Celery("shop", broker=URL, backend=URL)
app.conf.update(broker_connection_retry_on_startup=True, task_acks_late=True)


@app.task(name="double")
def double(number):
    return 2 * number


def overwrite_cache():
    subprocess.run([os.environ["OVERWRITE_CACHE"]], check=True)


if sys.argv[1:]:
    app.worker_main(sys.argv[1:])
else:
    ids = [double.delay(number).id for number in range(TASKS)]
    overwrite_cache()
    worker = subprocess.Popen([sys.executable, __file__, "worker", "--concurrency=2", "--loglevel=WARNING"])
    try:
        overwrite_cache()
        app.AsyncResult(ids[-1]).get(timeout=40)
        overwrite_cache()
        assert [app.AsyncResult(task).get(timeout=10) for task in ids] == list(range(0, 2 * TASKS, 2))
    finally:
        worker.terminate()
        worker.wait(20)
