"""Busy job queues at the serial port. Each job is pushed at one random peer, and fetched at another."""

import random
import time
from collections import Counter
from typing import Any

from ledger import Ledger, must_detect
from peers import Cluster, Peer
from redis_stories import connect
from stories import Unanswered
from workload import Load

BACKLOG = 50
# Large enough for the journal to need snapshots during a run.
PADDING = "x" * 4_000
# Twice the time after which an unconfirmed pop returns to its queue.
RETURN_TIMEOUT_S = 20


class QueueLoad(Load):
    """The state of a job is the number of its deliveries. Peers stop gracefully, so none may be repeated."""

    rest_s = 0.02

    def __init__(self, name: str, cluster: Cluster) -> None:
        super().__init__(name)
        self.cluster = cluster
        self.deliveries: Counter[str] = Counter()

    def quota(self) -> dict[str, int]:
        running = [peer for peer in self.cluster.members if not peer.has_exited()]
        return {f"{command} at {peer.name}": 2 for peer in running for command in ("RPUSH", "BLPOP")}

    def run_round(self, number: int) -> None:
        try:
            length = self.push(random.choice(self.cluster.members), f"job-{number}", self.ledger)
            for _ in range(min(length - BACKLOG, 2)):
                self.fetch(random.choice(self.cluster.members))
        except Unanswered as error:
            self.errors.append(f"{self.name}: {error}")

    def verify(self, ledger: Ledger) -> None:
        acknowledged = {job for job, states in ledger.allowed.items() if None not in states}
        deadline = time.monotonic() + RETURN_TIMEOUT_S
        while not acknowledged <= self.deliveries.keys() and time.monotonic() < deadline:
            self.drain()
        self.check(ledger)

    def run_controls(self) -> None:
        peer = self.cluster.members[0]
        for fault, command in [("a lost job", ["DEL"]), ("a repeated job", ["RPUSH", "a repeated job"])]:
            ledger = Ledger()
            self.push(peer, fault, ledger)
            self.send(peer, *command)
            with must_detect(fault):
                self.check(ledger)

    def check(self, ledger: Ledger) -> None:
        self.drain()
        for job in ledger.allowed:
            ledger.check(job, self.deliveries.get(job))

    def drain(self) -> None:
        while self.fetch(self.cluster.members[0]):
            pass

    def push(self, peer: Peer, job: str, ledger: Ledger) -> int:
        """Returns the length of the queue."""
        ledger.record(job, {1}, is_acknowledged=False)
        length: int = self.send(peer, "RPUSH", job + PADDING)
        ledger.record(job, {1}, is_acknowledged=True)
        return length

    def fetch(self, peer: Peer) -> bool:
        """Returns False if the queue stays empty."""
        reply = self.send(peer, "BLPOP", "0.1")
        if reply:
            self.deliveries[reply[1].removesuffix(PADDING)] += 1
        return bool(reply)

    def send(self, peer: Peer, command: str, *arguments: str) -> Any:
        try:
            with connect(peer, "resp-serial") as client:
                reply = client.execute_command(command, self.name, *arguments)
        except Unanswered as error:
            self.failures.append((peer, f"{command}: {error}"))
            raise

        self.acknowledged.update(["writes", f"{command} at {peer.name}"])
        return reply
