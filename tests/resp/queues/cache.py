"""An application's cache, which shares its database with the job queues."""

import itertools
import math

from cluster import Peer
from processes import IS_LONG, Failure

MEMORY_FLAG = "--memory" if IS_LONG else "--serial-memory"
MEMORY_MIB = 128 if IS_LONG else 2
VALUE = "x" * 2_000
PIPELINE = 100


class Cache:
    database = 1

    def __init__(self, has_prefix: bool, ttl_seconds: int) -> None:
        scope = f"{self.database}:cache:" if has_prefix else str(self.database)
        self.flags = [MEMORY_FLAG, f"{MEMORY_MIB}MiB", "--serial-evict", scope, "--maxmemory-policy", "volatile-lru"]
        self.ttl_seconds = ttl_seconds
        self.numbers = itertools.count()

    def write(self, peers: list[Peer], times_the_memory: int) -> None:
        """Writes new keys at each peer in turn. Fails if any is refused, or if expiry alone has made room for them."""
        evicted_before = sum(peer.evicted_keys() for peer in peers)
        pipelines = math.ceil(times_the_memory * (MEMORY_MIB << 20) / (PIPELINE * len(VALUE)))
        for peer in itertools.islice(itertools.cycle(peers), pipelines):
            self.write_pipeline(peer)

        if sum(peer.evicted_keys() for peer in peers) == evicted_before:
            raise Failure("no key of the cache was evicted")

    def write_pipeline(self, peer: Peer) -> None:
        writes = [f"SET cache:{next(self.numbers)} {VALUE} EX {self.ttl_seconds}" for _ in range(PIPELINE)]
        replies = peer.ask("\r\n".join([f"SELECT {self.database}", *writes])).splitlines()

        # SELECT and QUIT reply too.
        if replies != ["+OK"] * (PIPELINE + 2):
            raise Failure(f"{peer.name} did not take all keys of the cache: {len(replies)} replies, {set(replies)}", [peer])


# By the driver's mode.
CACHES = {"cache": Cache(has_prefix=False, ttl_seconds=86_400), "prefix": Cache(has_prefix=True, ttl_seconds=30)}
