"""RQ: a worker, results, retries, failures, jobs that depend on others, delayed and repeated jobs."""

import os
import subprocess
import sys
import time
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry, SimpleWorker, Worker
from rq.job import JobStatus

connection = Redis.from_url(os.environ["REDIS_URL"])
high, low = Queue("high", connection=connection), Queue("low", connection=connection)


def work():
    """Executes all waiting jobs in child processes, as `rq worker` does, and ends."""
    Worker([high, low], connection=connection).work(burst=True, logging_level="ERROR")


slow = low.enqueue("operator.add", "a", "b")
urgent = high.enqueue("operator.mul", 6, 7)
then = low.enqueue("operator.neg", 5, depends_on=[slow, urgent])
assert then.get_status() == JobStatus.DEFERRED
work()
assert (slow.return_value(), urgent.return_value(), then.return_value()) == ("ab", 42, -5)
urgent.refresh()
slow.refresh()
assert urgent.ended_at < slow.ended_at, "the first queue goes first"

failing = high.enqueue("operator.truediv", 1, 0, retry=Retry(max=2))
work()
assert failing.get_status(refresh=True) == JobStatus.FAILED
assert "ZeroDivisionError" in failing.latest_result().exc_string
assert high.failed_job_registry.get_job_ids() == [failing.id]
high.failed_job_registry.requeue(failing)
assert high.count == 1
high.empty()

with high.connection.pipeline() as pipeline:
    jobs = high.enqueue_many([Queue.prepare_data("operator.add", (number, 1)) for number in range(10)], pipeline=pipeline)
    pipeline.execute()
SimpleWorker([high], connection=connection).work(burst=True, logging_level="ERROR")
assert [job.return_value(refresh=True) for job in jobs] == list(range(1, 11))

later = low.enqueue_in(timedelta(seconds=1), "operator.add", 1, 1)
assert later.id in low.scheduled_job_registry
worker = subprocess.Popen(
    [sys.executable, "-m", "rq.cli", "worker", "--url", os.environ["REDIS_URL"], "--with-scheduler", "--quiet", "high", "low"]
)
try:
    deadline = time.monotonic() + 20
    while later.get_status() != JobStatus.FINISHED:
        assert time.monotonic() < deadline, "the delayed job was never done"
        time.sleep(0.05)
finally:
    worker.terminate()
    worker.wait(20)
