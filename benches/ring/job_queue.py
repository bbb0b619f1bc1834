"""A producer and a worker on one Redis list. Like many applications, they know one address, and have no timeouts."""

import itertools
import threading
import time
from collections.abc import Sequence
from typing import Self

from peers import wait_until
from redis_load import Client

PUSH_INTERVAL_S = 0.01
RECONNECT_DELAY_S = 0.05


class Caller:
    """A client that reconnects after any failure."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.client: Client | None = None
        # The time of each successful reply, by `time.monotonic`.
        self.successes: list[float] = []

    def call(self, *words: str) -> list[bytes]:
        """The elements of an array, or else the one reply. Empty if the command has failed."""
        try:
            self.client = self.client or Client(self.port)
            replies = [self.client.call(*words)]
            if replies[0].startswith(b"*"):
                replies = [self.client.read_reply() for _ in range(int(replies[0][1:]))]
        except (OSError, RuntimeError):
            self.client = None
            time.sleep(RECONNECT_DELAY_S)
            return []
        self.successes.append(time.monotonic())
        return replies


class JobQueue:
    """Runs within a `with` block. Each job is a new number, also after a push has failed."""

    def __init__(self, port: int) -> None:
        self.producer = Caller(port)
        self.worker = Caller(port)
        self.acknowledged: list[int] = []
        self.received: list[int] = []
        self.is_running = True

    def __enter__(self) -> Self:
        for loop in (self.produce, self.work):
            threading.Thread(target=loop, daemon=True).start()
        self.wait_for_progress()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_running = False

    def wait_for_progress(self, jobs: int = 20) -> None:
        pushes = len(self.acknowledged) + jobs
        pops = len(self.received) + jobs
        wait_until("further jobs", lambda: len(self.acknowledged) >= pushes and len(self.received) >= pops)

    def missing(self, jobs: Sequence[int]) -> set[int]:
        """Those of the jobs that the worker has not received."""
        return set(jobs) - set(self.received)

    def longest_pause(self) -> float:
        """The longest time between two successful commands of either client, in seconds."""
        pairs = (pair for caller in (self.producer, self.worker) for pair in itertools.pairwise(caller.successes))
        return max(later - earlier for earlier, later in pairs)

    def produce(self) -> None:
        job = 0
        while self.is_running:
            job += 1
            if self.producer.call("LPUSH", "jobs", str(job)):
                self.acknowledged.append(job)
            time.sleep(PUSH_INTERVAL_S)

    def work(self) -> None:
        while self.is_running:
            if reply := self.worker.call("BRPOP", "jobs", "0"):
                self.received.append(int(reply[1].split()[1]))
