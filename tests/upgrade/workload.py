"""Runs loads in the background, and waits for their progress."""

import threading
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from ledger import Ledger
from peers import Peer, require, wait_until


@dataclass(frozen=True)
class Outage:
    """A span of time, in part of which a running peer had no majority."""

    survivor: Peer
    began: float
    ended: float


class Load(ABC):
    """One sequential client, with keys of its own."""

    # The pause between rounds.
    rest_s: float

    def __init__(self, name: str) -> None:
        self.name = name
        self.ledger = Ledger()
        self.acknowledged: Counter[str] = Counter()
        self.errors: list[str] = []
        # The failed Redis and S3 requests, including reads, with the peer that each was sent to.
        self.failures: list[tuple[Peer, str]] = []
        self.outages: list[Outage] = []

    @abstractmethod
    def quota(self) -> dict[str, int]:
        """The acknowledged writes of each kind that it must add after a step. The kind `writes` counts all of them."""

    @abstractmethod
    def run_round(self, number: int) -> None:
        """Makes a few writes, and checks earlier ones."""

    @abstractmethod
    def verify(self, ledger: Ledger) -> None:
        """Reads and checks every key of a ledger."""

    @abstractmethod
    def run_controls(self) -> None:
        """Plants lost writes, repeated writes and undone deletes, which `verify` must detect."""


class Workload:
    def __init__(self, loads: list[Load]) -> None:
        self.loads = loads
        self.started = time.monotonic()
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(len(loads))
        self.tasks: list[Future[None]] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        self.tasks = [self.pool.submit(self.run_load, load) for load in self.loads]
        try:
            yield
        finally:
            self.stopping.set()
            for load in self.loads:
                for error in load.errors[-5:]:
                    print(f"unacknowledged: {error}")

        for task in self.tasks:
            task.result()

    @contextmanager
    def without_failures(self, step: str, stopping: Sequence[Peer] = ()) -> Iterator[None]:
        """Reports the body as a step, during which Redis and S3 requests may fail only at the peers that it stops."""
        for load in self.loads:
            load.failures.clear()

        yield
        self.report(step)

        for load in self.loads:
            failures = [f"{peer.name}: {error}" for peer, error in load.failures if peer not in stopping]
            require(not failures, f"{step}, but {len(failures)} requests of {load.name} failed at running peers: {failures[:5]}")

    @contextmanager
    def without_majority(self, survivor: Peer) -> Iterator[None]:
        """Tells the loads that the body leaves one peer alone for a while."""
        began = time.monotonic()
        yield
        for load in self.loads:
            load.outages.append(Outage(survivor, began, time.monotonic()))

    def report(self, step: str) -> None:
        """Prints a finished step, once every kind of write has succeeded after it."""
        goals = []
        for load in self.loads:
            for kind, count in load.quota().items():
                goals.append((load, kind, load.acknowledged[kind] + count))

        for load, kind, goal in goals:
            self.wait_for_writes(load, kind, goal)

        writes = sum(load.acknowledged["writes"] for load in self.loads)
        errors = sum(len(load.errors) for load in self.loads)
        print(f"{time.monotonic() - self.started:4.0f} s {writes:>6} writes {errors:>3} errors  {step}")

    def verify(self) -> None:
        def verify_load(load: Load) -> str:
            load.verify(load.ledger)
            load.run_controls()
            return f"{load.name}: verified {len(load.ledger.allowed)} keys after {load.acknowledged['writes']} writes"

        for summary in self.pool.map(verify_load, self.loads):
            print(summary)

    def run_load(self, load: Load) -> None:
        number = 0
        while not self.stopping.wait(load.rest_s):
            load.run_round(number)
            number += 1

    def wait_for_writes(self, load: Load, kind: str, goal: int) -> None:
        def has_progressed() -> bool:
            # A load ends early only with a failure, which this raises.
            for task in self.tasks:
                if task.done():
                    task.result()
            return load.acknowledged[kind] >= goal

        wait_until(f"progress of {load.name}: {kind}", has_progressed)
