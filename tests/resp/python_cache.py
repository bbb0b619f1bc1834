"""redis-py's client-side cache, across a failover. The arguments are the serial ports of three peers, as HOST:PORT/PROCESS_ID."""

import contextlib
import os
import signal
import sys
import time

import redis
from redis.cache import CacheConfig

processes = {}
for argument in sys.argv[1:]:
    address, process = argument.split("/")
    host, port = address.split(":")
    processes[host, int(port)] = int(process)


def until(condition):
    deadline = time.monotonic() + 60
    while True:
        try:
            if condition():
                return
        except redis.ConnectionError:
            pass
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.01)


def gets_at(peer):
    return redis.Redis(*peer).info("commandstats").get("cmdstat_get", {}).get("calls", 0)


def follows(reader, peer, writer, value):
    """The reader gets a new value, and then serves it from its cache."""
    until(lambda: writer.set("price", value))
    until(lambda: reader.get("price") == value)
    before = gets_at(peer())
    assert all(reader.get("price") == value for _ in range(200))
    assert gets_at(peer()) - before < 100


class FirstLivePeer(redis.Connection):
    """Does the job of a load balancer."""

    def _connect(self):
        for address in processes:
            self.host, self.port = address
            with contextlib.suppress(OSError):
                return super()._connect()
        raise ConnectionRefusedError


pool = redis.ConnectionPool(connection_class=FirstLivePeer, protocol=3, cache_config=CacheConfig(), socket_timeout=60)
reader = redis.Redis.from_pool(pool)
until(lambda: reader.get("price") is None)


def peer():
    host, port = reader.client_info()["laddr"].split(":")
    return host, int(port)


first = peer()
writer = redis.Redis(*list(processes)[-1], socket_timeout=60)
follows(reader, peer, writer, b"1")
follows(reader, peer, writer, b"2")

os.kill(processes[first], signal.SIGKILL)
follows(reader, peer, writer, b"3")
follows(reader, peer, writer, b"4")
print("ok")
