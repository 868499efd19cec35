"""RQ loses no waiting job while a cache beside it is overwritten."""

import os
import subprocess

from redis import Redis
from rq import Queue, SimpleWorker

connection = Redis.from_url(os.environ["REDIS_URL"])
queue = Queue("mails", connection=connection)
jobs = [queue.enqueue("operator.mul", 2, number) for number in range(100)]
subprocess.run([os.environ["OVERWRITE_CACHE"]], check=True)
SimpleWorker([queue], connection=connection).work(burst=True, logging_level="ERROR")
assert [job.return_value(refresh=True) for job in jobs] == list(range(0, 200, 2))
