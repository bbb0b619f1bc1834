"""Celery: results, a chord, a countdown, a retry and a broadcast to the workers."""

import itertools
import os
import time
from pathlib import Path

from celery import Celery, chord
from common import (
    DATABASE,
    DOUBLES,
    NUMBERS,
    PORTS,
    URL,
    expect,
    perform,
    record,
    until,
)
from kombu.exceptions import OperationalError

MODE = os.environ["QUEUE_MODE"]
QUICK_RECOVERY = {
    # A job that the worker had reserved when its connection broke would return after an hour, in a scan every five minutes.
    "visibility_timeout": 10,
    "unacked_restore_interval": 2,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 5,
}

if MODE == "faults":
    app = Celery("celery_app", broker=";".join(f"sentinel://127.0.0.1:{port}/{DATABASE}" for port in PORTS))
    app.conf.broker_transport_options = {
        "master_name": "mymaster",
        # Without these, a command waits for a frozen server forever, and a blocked pop for up to 51 s.
        "socket_timeout": 3,
        "health_check_interval": 3,
        # Each of the worker's many connections asks the failed sentinel first. With retries, a failover takes over a minute.
        "sentinel_kwargs": {"socket_timeout": 0.5, "retry": None},
        **QUICK_RECOVERY,
    }
elif MODE == "outage":
    app = Celery("celery_app", broker=URL, broker_transport_options=QUICK_RECOVERY)
else:
    app = Celery("celery_app", broker=URL, backend=URL)


@app.task(autoretry_for=[RuntimeError], default_retry_delay=1)
def work(job):
    return perform(job)


@app.task
def collect(results):
    return results


@app.task
def echo(job: str, data: str) -> str:
    record("performed", job)
    return data


@app.task
def double(number: int) -> int:
    return 2 * number


@app.task
def finish_chord(results: list[int], job: int) -> None:
    expect(results, [2 * job, 2 * job + 2])
    record("performed", job)


def send_chord(job: int) -> None:
    chord([double.s(job), double.s(job + 1)])(finish_chord.s(job))


def exercise():
    batch = chord(work.s(number) for number in NUMBERS)(collect.s())
    delayed = work.apply_async(["delayed"], countdown=1)
    retried = work.delay("retried")
    for job in [*NUMBERS, "delayed", "retried"]:
        record("acknowledged", job)

    expect(batch.get(), DOUBLES)
    expect(delayed.get(), 2 * "delayed")
    expect(retried.get(), 2 * "retried")
    expect(len(app.control.ping(limit=1, timeout=60)), 1)


def send_large() -> None:
    data = "x" * int(os.environ["QUEUE_JOB_BYTES"])
    result = echo.delay("large", data)
    record("acknowledged", "large")
    assert result.get() == data, "the result differs"


def pile_up() -> None:
    for job in range(int(os.environ["QUEUE_BACKLOG"])):
        work.apply_async([job], ignore_result=True)
        record("acknowledged", job)


def count(file):
    return Path(file).read_text().count("\n")


def stream():
    # A chord keeps its size in a string with a TTL, which only a prefix protects from eviction.
    send = send_chord if MODE == "prefix" else work.delay
    for job in itertools.count():
        try:
            send(job)
            record("acknowledged", job)
        except OperationalError as error:
            print(f"job {job}: {error!r}")

        time.sleep(0.2)
        until(lambda: count("acknowledged") - count("performed") < 20)


if __name__ == "__main__":
    producers = {"defaults": exercise, "large": send_large, "backlog": pile_up}
    producers.get(MODE, stream)()
