"""Busy job queues at the serial port. Each job is pushed at one random peer, and fetched at another."""

import random
import time
from dataclasses import dataclass
from typing import Any

from ledger import Ledger, must_detect
from peers import Cluster, Peer
from redis_stories import connect
from stories import Unanswered
from workload import Load, Outage

BACKLOG = 50
# Large enough for the journal to need snapshots during a run.
PADDING = "x" * 4_000
# Twice the time after which an unconfirmed pop returns to its queue.
RETURN_TIMEOUT_S = 20
# The time after which a peer confirms the pop of a silent client.
CONFIRMATION_S = 2


@dataclass(frozen=True)
class Pop:
    peer: Peer
    sent: float
    answered: float

    def may_return_in(self, outage: Outage) -> bool:
        """A peer puts back its unconfirmed jobs if a request fails, as any may while it has no majority."""
        return self.peer is outage.survivor and outage.began <= self.answered + CONFIRMATION_S and self.sent <= outage.ended


class QueueLoad(Load):
    """The state of a job is the number of its deliveries. Peers stop gracefully, so only a lost majority may repeat one."""

    rest_s = 0.02

    def __init__(self, name: str, cluster: Cluster) -> None:
        super().__init__(name)
        self.cluster = cluster
        self.pops: dict[str, list[Pop]] = {}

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
        while not acknowledged <= self.pops.keys() and time.monotonic() < deadline:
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
            ledger.check(job, self.count_deliveries(job))

    def count_deliveries(self, job: str) -> int | None:
        """Omits a repeat if an outage may have undone the pop before it."""
        if job not in self.pops:
            return None
        repeated = self.pops[job][:-1]
        return 1 + sum(not any(pop.may_return_in(outage) for outage in self.outages) for pop in repeated)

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
        sent = time.monotonic()
        reply = self.send(peer, "BLPOP", "0.1")
        if reply:
            job = reply[1].removesuffix(PADDING)
            self.pops.setdefault(job, []).append(Pop(peer, sent, time.monotonic()))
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
