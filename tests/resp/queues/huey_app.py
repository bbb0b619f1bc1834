"""huey: results, a scheduled job and a retry."""

from common import DOUBLES, NUMBERS, URL, expect, perform, record
from huey import RedisHuey

huey = RedisHuey(url=URL)
work = huey.task(retries=1)(perform)

if __name__ == "__main__":
    work("retried")
    batch = work.map(NUMBERS)
    delayed = work.schedule(("delayed",), delay=2)
    for job in [*NUMBERS, "delayed", "retried"]:
        record("acknowledged", job)

    expect(batch.get(blocking=True), DOUBLES)
    expect(delayed.get(blocking=True), 2 * "delayed")
    expect(huey.scheduled_count(), 0)
