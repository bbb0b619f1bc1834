"""Stories for redis-py.

They keep to docs/reference/consistency.md under faults, which include a graceful stop: no key has both plain and atomic writes, a
counter is not incremented after it was deleted, and the replies of writes are not checked.
"""

import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from functools import cache

import peers
import redis
from peers import Cluster, Peer
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from stories import Story, StoryLoad, Unanswered, Write
from workload import Load

TRANSIENT_ERRORS = ("UNKNOWN ", "UNAVAILABLE ", "RETRY ")
DAY_MS = 86_400_000
TOMORROW_MS = int(time.time()) * 1000 + DAY_MS
NEXT_WEEK_MS = TOMORROW_MS + 6 * DAY_MS
# The reply of PEXPIRETIME for a permanent key.
NEVER = -1
SHORT_TTL_MS = 20


def redis_loads(cluster: Cluster) -> list[Load]:
    return [
        StoryLoad("redis-plain", cluster, connect, [STRING, COUNTER, SET, HASH]),
        StoryLoad("redis-expiry", cluster, connect, [EXTENDED, EXPIRED, WINDOW, SESSION]),
        StoryLoad("redis-atomic", cluster, connect, [BLOCK, SCRIPT]),
    ]


@cache
def client_of(peer: Peer, frontend: str) -> Redis:
    # By default, redis-py resends a command after a broken connection, and so repeats increments itself.
    url = f"redis://{peer.frontend(frontend)}"
    return Redis.from_url(url, decode_responses=True, retry=Retry(NoBackoff(), 0), socket_timeout=peers.TIMEOUT_S)


@contextmanager
def connect(peer: Peer, frontend: str = "resp") -> Iterator[Redis]:
    try:
        yield client_of(peer, frontend)
    except redis.ConnectionError as error:
        raise Unanswered(error) from error
    except redis.ResponseError as error:
        if any(text in str(error) for text in TRANSIENT_ERRORS):
            raise Unanswered(error) from error
        raise


def command(name: str, *arguments: object) -> Callable[[Redis, str], object]:
    return lambda client, key: client.execute_command(name, key, *arguments)


def read_set(client: Redis, key: str) -> Hashable:
    return " ".join(sorted(client.smembers(key))) or None


def read_hash(client: Redis, key: str) -> Hashable:
    return " ".join(f"{field}={value}" for field, value in sorted(client.hgetall(key).items())) or None


def read_with_expiry(client: Redis, key: str) -> Hashable:
    value = client.get(key)
    return None if value is None else (value, client.pexpiretime(key))


def read_hash_with_expiry(client: Redis, key: str) -> Hashable:
    fields = read_hash(client, key)
    return None if fields is None else (fields, client.pexpiretime(key))


def expire(client: Redis, key: str) -> None:
    client.pexpire(key, SHORT_TTL_MS)
    # The peers share this clock, so the key has expired afterwards.
    time.sleep((SHORT_TTL_MS + 1) / 1000)


def accounts(key: str) -> list[str]:
    return [f"{{{key}}}:cash", f"{{{key}}}:savings"]


def read_accounts(client: Redis, key: str) -> Hashable:
    cash, savings = accounts(key)
    balances = client.pipeline().get(cash).get(savings).execute()
    return tuple(balances) if any(balances) else None


def transfer_in_block(client: Redis, key: str) -> None:
    cash, savings = accounts(key)
    client.pipeline().decrby(cash, 5).incrby(savings, 5).execute()


def delete_in_block(client: Redis, key: str) -> None:
    client.pipeline().delete(*accounts(key)).execute()


def transfer_in_script(client: Redis, key: str) -> None:
    client.eval("redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])", 2, *accounts(key), 5)


def delete_in_script(client: Redis, key: str) -> None:
    client.eval("return redis.call('DEL', KEYS[1], KEYS[2])", 2, *accounts(key))


STRING = Story(
    "string",
    Redis.get,
    [
        Write(command("SET", "first"), "first"),
        Write(command("SET", "second"), "second"),
        Write(Redis.delete, None),
    ],
)
COUNTER = Story(
    "counter",
    Redis.get,
    [
        Write(command("INCR"), "1", is_idempotent=False),
        Write(command("INCRBY", 100), "101", is_idempotent=False),
        Write(command("DECRBY", 10), "91", is_idempotent=False),
        Write(Redis.delete, None),
    ],
)
SET = Story(
    "set",
    read_set,
    [
        Write(command("SADD", "a", "b"), "a b"),
        Write(command("SREM", "a"), "b"),
        Write(command("SADD", "c"), "b c"),
        Write(Redis.delete, None),
    ],
)
HASH = Story(
    "hash",
    read_hash,
    [
        Write(command("HSET", "a", 1, "b", 2), "a=1 b=2"),
        Write(command("HDEL", "a"), "b=2"),
        Write(command("HSET", "b", 3, "c", 4), "b=3 c=4"),
        Write(Redis.delete, None),
    ],
)
EXTENDED = Story(
    "extended",
    read_with_expiry,
    [
        Write(command("SET", "login", "PXAT", TOMORROW_MS), ("login", TOMORROW_MS)),
        Write(command("PEXPIREAT", NEXT_WEEK_MS), ("login", NEXT_WEEK_MS)),
        Write(Redis.persist, ("login", NEVER)),
        Write(Redis.delete, None),
    ],
)
EXPIRED = Story(
    "expired",
    Redis.get,
    [
        Write(command("SET", "login"), "login"),
        Write(expire, None),
    ],
)
WINDOW = Story(
    "window",
    read_with_expiry,
    [
        Write(command("INCR"), ("1", NEVER), is_idempotent=False),
        Write(command("PEXPIREAT", TOMORROW_MS), ("1", TOMORROW_MS)),
        Write(command("INCR"), ("2", TOMORROW_MS), is_idempotent=False),
        Write(command("PEXPIREAT", NEXT_WEEK_MS), ("2", NEXT_WEEK_MS)),
        Write(expire, None),
    ],
)
SESSION = Story(
    "session",
    read_hash_with_expiry,
    [
        Write(command("HSET", "a", 1), ("a=1", NEVER)),
        Write(command("PEXPIREAT", TOMORROW_MS), ("a=1", TOMORROW_MS)),
        Write(command("HSET", "b", 2), ("a=1 b=2", TOMORROW_MS)),
        Write(Redis.persist, ("a=1 b=2", NEVER)),
        Write(expire, None),
    ],
)
BLOCK = Story(
    "block",
    read_accounts,
    [
        Write(transfer_in_block, ("-5", "5"), is_idempotent=False),
        Write(transfer_in_block, ("-10", "10"), is_idempotent=False),
        Write(delete_in_block, None),
    ],
)
SCRIPT = Story(
    "script",
    read_accounts,
    [
        Write(transfer_in_script, ("-5", "5"), is_idempotent=False),
        Write(transfer_in_script, ("-10", "10"), is_idempotent=False),
        Write(delete_in_script, None),
    ],
)
