"""Django's cache on database 1, and APScheduler. Arguments: the addresses of the peers. See web_application.rs."""

import itertools
import sys
import time
from collections import Counter
from datetime import UTC, datetime, timedelta

import redis
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from django.conf import settings
from django.core.cache import caches

ADDRESSES = sys.argv[1:]
runs = Counter()


def job(name):
    runs[name] += 1


def start_scheduler(address, paused):
    host, port = address.split(":")
    scheduler = BackgroundScheduler(jobstores={"default": RedisJobStore(host=host, port=int(port))})
    scheduler.start(paused=paused)
    return scheduler


def use_cache(number):
    first, second, third = (caches[address] for address in ADDRESSES)
    first.set_many({"a": number, "b": [number]})
    assert second.get_many(["a", "b"]) == {"a": number, "b": [number]}
    third.clear()
    assert first.get("a") is None


def use_schedulers(number, schedulers):
    """Every scheduler adds a job, and the first runs them. They are in database 0, so clearing the cache leaves them."""
    names = [f"{number}.{index}" for index in range(len(schedulers))]
    due = datetime.now(UTC) + timedelta(milliseconds=50)
    for name, scheduler in zip(names, schedulers, strict=True):
        scheduler.add_job(job, "date", [name], id=name, run_date=due, misfire_grace_time=None, replace_existing=True)

    while not all(runs[name] for name in names):
        schedulers[0].wakeup()
        time.sleep(0.02)
    assert max(runs.values()) == 1, runs
    assert schedulers[1].get_job("later")


def main():
    backend = "django.core.cache.backends.redis.RedisCache"
    settings.configure(CACHES={address: {"BACKEND": backend, "LOCATION": f"redis://{address}/1"} for address in ADDRESSES})
    schedulers = [start_scheduler(address, paused=index > 0) for index, address in enumerate(ADDRESSES)]
    schedulers[2].add_job(job, "interval", ["later"], id="later", days=1)

    for number in itertools.count():
        try:
            use_cache(number)
            use_schedulers(number, schedulers)
            print("round", flush=True)
        except redis.ConnectionError as error:
            print(error, flush=True)
            time.sleep(0.05)


main()
