"""RQ: results, which it keeps in streams, a scheduled job, a retry, a dependency and the registries."""

from datetime import timedelta

from common import DOUBLES, NUMBERS, URL, expect, perform, record, until
from redis import Redis
from rq import Queue, Retry, Worker

queue = Queue(connection=Redis.from_url(URL))
batch = [queue.enqueue(perform, number) for number in NUMBERS]
delayed = queue.enqueue_in(timedelta(seconds=1), perform, "delayed")
queue.enqueue(perform, "retried", retry=Retry(max=1))
queue.enqueue(perform, "dependent", depends_on=delayed)

jobs = [*NUMBERS, "delayed", "retried", "dependent"]
for job in jobs:
    record("acknowledged", job)

expect([job.latest_result(timeout=120).return_value for job in batch], DOUBLES)
until(lambda: queue.finished_job_registry.count == len(jobs))
expect((queue.count, queue.failed_job_registry.count), (0, 0))
expect(Worker.count(queue=queue), 1)
