"""Django's cache and cache sessions, and redis-py's transactions, with default settings. Argument: the URL of a peer."""

import sys
from concurrent.futures import ThreadPoolExecutor

import django
import redis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

URL = sys.argv[1]


def django_cache() -> None:
    cache.set("user", {"name": "Ada"})
    assert cache.get("user") == {"name": "Ada"} and cache.has_key("user")
    assert cache.add("new", 1) and not cache.add("new", 2)
    assert cache.incr("new", 10) == 11 and cache.decr("new") == 10
    assert cache.get_or_set("lazy", lambda: "value") == "value"
    assert cache.touch("user", 50) and cache.touch("user", None) and not cache.touch("missing")
    many = {f"key{number}": number for number in range(100)}
    cache.set_many(many)
    assert cache.get_many([*many, "missing"]) == many
    assert 0 < redis.from_url(URL).ttl(cache.make_key("key99")) <= 300
    cache.set_many({"page": b"\xff" * 1_200_000})
    assert cache.get("page") == b"\xff" * 1_200_000
    cache.delete_many(list(many))
    assert cache.get_many(many) == {} and cache.delete("lazy") and not cache.delete("lazy")
    cache.clear()
    assert cache.get("user") is None


def django_sessions() -> None:
    session = SessionStore()
    session["cart"] = ["tea"]
    session.save()
    first_key = session.session_key
    assert SessionStore(first_key)["cart"] == ["tea"]
    session.cycle_key()
    second_key = session.session_key
    assert not session.exists(first_key) and SessionStore(second_key)["cart"] == ["tea"]
    session.flush()
    assert not session.exists(second_key)


def pipelines(client: redis.Redis) -> None:
    assert client.pipeline().incr("hits").expire("hits", 60).execute() == [1, True]
    fields = {b"": b"", b"\xff.\\": bytes(range(256))}
    replies = client.pipeline().hset("hash", mapping=fields).set("other", 1).hgetall("hash").execute()
    assert replies == [2, True, fields] and dict(client.hscan_iter("hash", count=1)) == fields
    assert client.json().set("doc", "$", {"tags": ["a"]}) and client.json().get("doc", "$.tags[0]") == ["a"]
    assert client.json().delete("doc", "$.tags") == 1 and client.json().get("doc") is None


def watches(client: redis.Redis) -> None:
    def increment(pipe: redis.client.Pipeline) -> None:
        count = int(pipe.get("count") or 0)
        pipe.multi()
        pipe.set("count", count + 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: client.transaction(increment, "count"), range(20)))
    assert client.get("count") == b"20"
    with client.pipeline() as pipe:
        pipe.watch("count")
        client.set("count", 0)
        increment(pipe)
        try:
            pipe.execute()
        except redis.WatchError:
            assert client.get("count") == b"0"
        else:
            raise AssertionError("the watch did not fire")


BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(SECRET_KEY="test", CACHES={"default": {"BACKEND": BACKEND, "LOCATION": URL}})
django.setup()
django_cache()
django_sessions()
pipelines(redis.from_url(URL))
watches(redis.from_url(URL))
print("ok")
