"""What the Python applications share. run.py describes their environment and their files."""

import os
import time

DATABASE = int(os.environ["QUEUE_DATABASE"])
PORTS = os.environ["QUEUE_PORTS"].split(",")
URL = f"redis://127.0.0.1:{PORTS[0]}/{DATABASE}"
NUMBERS = range(10)
DOUBLES = [2 * number for number in NUMBERS]


def record(file, job):
    with open(file, "a") as lines:
        lines.write(f"{job}\n")


def perform(job):
    """The body of every job. The one called "retried" fails at its first attempt."""
    if job == "retried" and not os.path.exists("attempted"):
        record("attempted", job)
        raise RuntimeError("the first attempt fails on purpose")

    record("performed", job)
    return 2 * job


def expect(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def until(condition):
    """Has no deadline of its own, since run.py has one for the whole producer."""
    while not condition():
        time.sleep(0.2)
