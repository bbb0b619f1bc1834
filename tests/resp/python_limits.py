"""Locks and rate limiters with default settings, whose clients race over several peers. Arguments: the URLs of the peers."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import django
import redis
from django.conf import settings
from django.core.cache import caches
from django.test import RequestFactory

import limits

URLS = sys.argv[1:]
CLIENTS = 12


def race(attempt, count):
    """Runs `attempt` with the index of a peer, and returns the results."""
    with ThreadPoolExecutor(CLIENTS) as pool:
        return list(pool.map(attempt, [number % len(URLS) for number in range(count)]))


def check_exclusive(new_lock):
    holders = []

    def hold(peer):
        with new_lock(peer) as lock:
            holders.append(peer)
            time.sleep(0.002)
            assert lock.extend(5) and lock.reacquire() and len(holders) == 1
            holders.pop()

    race(hold, 24)


def redis_py():
    clients = [redis.from_url(url) for url in URLS]
    check_exclusive(lambda peer: clients[peer].lock("lock", timeout=60))


def django_redis():
    check_exclusive(lambda peer: caches[str(peer)].lock("lock", timeout=60))
    caches["0"].set("count", 0)
    assert sorted(race(lambda peer: caches[str(peer)].incr("count"), 120)) == list(range(1, 121))


def django_ratelimit():
    from django_ratelimit import core

    class CacheOfThread(dict):
        def __missing__(self, _):
            return caches[str(threading.get_native_id() % len(URLS))]

    core.caches = CacheOfThread()
    request = RequestFactory().get("/")
    refused = race(lambda _: core.is_ratelimited(request, group="g", key="ip", rate="25/1000d", increment=True), 60)
    assert refused.count(False) == 25, refused


def limits_package():
    storages = [limits.storage.storage_from_string(url) for url in URLS]
    for strategy in (limits.strategies.FixedWindowRateLimiter, limits.strategies.SlidingWindowCounterRateLimiter):
        limiters, hourly = [strategy(storage) for storage in storages], limits.parse("25/hour")
        assert race(lambda peer, limiters=limiters, hourly=hourly: limiters[peer].hit(hourly, "user"), 60).count(True) == 25
        assert limiters[0].get_window_stats(hourly, "user").remaining == 0
        limiters[1].clear(hourly, "user")
        assert limiters[2].hit(hourly, "user")
    # The sliding counter renames its key when the window has passed.
    brief = limits.parse("1000/second")
    assert limiters[0].hit(brief, "brief")
    time.sleep(1.05)
    assert limiters[1].hit(brief, "brief")


peers = {str(index): {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url} for index, url in enumerate(URLS)}
settings.configure(CACHES={"default": peers["0"], **peers})
django.setup()
for check in (redis_py, django_redis, django_ratelimit, limits_package):
    check()
print("ok")
