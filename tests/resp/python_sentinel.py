"""Counts through redis-py's Sentinel mode until standard input ends. tests/harness/sentinel.rs has the arguments and output."""

import json
import select
import sys

from redis import RedisError, Sentinel

key = sys.argv[1]
settings, options = map(json.loads, sys.argv[2:])

access = {"password": settings.get("token"), **options}
if "ca" in settings:
    access.update(ssl=True, ssl_ca_certs=settings["ca"])

sentinel = Sentinel([("localhost", port) for port in settings["ports"]], sentinel_kwargs=access, **access)
client = sentinel.master_for(settings["name"])
assert client.role()[0] == b"master"
assert sentinel.slave_for(settings["name"]).get(key) is None

count = 0
while not select.select([sys.stdin], [], [], 0.002)[0]:
    try:
        expected = count + 1
        count = client.incr(key)
        if count != expected:
            print("skipped")
        print("at", client.info("server")["henge_name"], flush=True)
    except RedisError as error:
        print("error", type(error).__name__, error, flush=True)
