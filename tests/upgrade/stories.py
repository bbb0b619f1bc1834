"""Load from stock clients. A story is the life of one key: a few writes, each with the state that it leaves.

Every round starts new keys, and takes each unfinished one a write further at a random peer. So at any restart there are keys at
every point of every story, and each release continues what the other began.
"""

import random
from collections.abc import Callable, Hashable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from ledger import Ledger, must_detect
from peers import Cluster, Peer, require
from workload import Load


class Unanswered(Exception):
    """A request failed in a way that a restart or an overload explains. Any other error fails the test."""


@dataclass(frozen=True)
class Write:
    # Takes a client and the key.
    send: Callable[[Any, str], object]
    state: Hashable
    is_idempotent: bool = True


@dataclass(frozen=True)
class Story:
    name: str
    # Takes a client and the key, and returns the state.
    read: Callable[[Any, str], Hashable]
    writes: list[Write]
    # Starts its keys only in every so many rounds. If above 1, steps do not wait for it.
    period: int = 1


@dataclass
class Key:
    name: str
    story: Story
    # The number of writes that it gets in all, and that it has had.
    length: int
    position: int = 0


class StoryLoad(Load):
    rest_s = 0.2

    def __init__(
        self, name: str, cluster: Cluster, connect: Callable[[Peer], AbstractContextManager], stories: list[Story]
    ) -> None:
        """`connect` lends a client of a peer, and turns its expected errors into `Unanswered`."""
        super().__init__(name)
        self.cluster = cluster
        self.connect = connect
        self.stories = stories
        self.keys: dict[str, Key] = {}

    def quota(self) -> dict[str, int]:
        kinds = [f"writes at {peer.name}" for peer in self.cluster.members if not peer.has_exited()]
        for story in self.stories:
            if story.period == 1:
                kinds += [kind_of(story, position) for position in range(len(story.writes))]
        return dict.fromkeys(kinds, 1)

    def run_round(self, number: int) -> None:
        for story in self.stories:
            if number % story.period == 0:
                # Stories end with the key gone, so a second key stops earlier and must keep its value to the end.
                length = len(story.writes)
                self.create_key(story, length)
                self.create_key(story, length - 1 - number % (length - 1))

        for key in self.keys.values():
            if key.position < key.length:
                self.advance(key)

    def verify(self, ledger: Ledger) -> None:
        """Reads at the oldest member, which has been rolled back, and at the newest."""
        for peer in (self.cluster.members[0], self.cluster.members[-1]):
            for name in ledger.allowed:
                self.check(ledger, self.keys[name], peer)

    def run_controls(self) -> None:
        for story in self.stories:
            self.plant_omissions(story)
            if not story.writes[0].is_idempotent:
                self.plant_repetition(story)

    def create_key(self, story: Story, length: int) -> Key:
        key = Key(f"{story.name}-{len(self.keys)}", story, length)
        self.keys[key.name] = key
        return key

    def advance(self, key: Key) -> None:
        members = self.cluster.members
        for peer in random.sample(members, len(members)):
            try:
                self.check(self.ledger, key, peer)
                break
            except Unanswered as error:
                self.failures.append((peer, f"read of {key.name}: {error}"))
        else:
            return

        write = key.story.writes[key.position]
        is_acknowledged = self.send(write, key, peer)
        self.ledger.record(key.name, {write.state}, is_acknowledged)
        if not is_acknowledged:
            # The write may still apply at any time, so a further one would be concurrent with it.
            key.length = key.position
            return

        self.acknowledged.update(["writes", f"writes at {peer.name}", kind_of(key.story, key.position)])
        key.position += 1

    def send(self, write: Write, key: Key, peer: Peer) -> bool:
        """Returns whether the write was acknowledged."""
        try:
            with self.connect(peer) as client:
                write.send(client, key.name)
        except Unanswered as error:
            self.errors.append(f"write {key.position} of {key.name} at {peer.name}: {error}")
            self.failures.append((peer, f"write {key.position} of {key.name}: {error}"))
            return False
        return True

    def check(self, ledger: Ledger, key: Key, peer: Peer) -> None:
        with self.connect(peer) as client:
            ledger.check(key.name, key.story.read(client, key.name))

    def plant(self, write: Write, key: Key) -> None:
        """Sends a write of a control. The cluster is healthy by then, so it must be acknowledged."""
        require(self.send(write, key, self.cluster.members[-1]), f"a control failed: {self.errors[-1:]}")

    def plant_omissions(self, story: Story) -> None:
        """Records each write, including the deletes, before it is sent."""
        key = self.create_key(story, 0)
        ledger = Ledger()
        for position, write in enumerate(story.writes):
            if write.state not in ledger.states(key.name):
                ledger.record(key.name, {write.state}, is_acknowledged=True)
                with must_detect(f"the loss of {kind_of(story, position)}"):
                    self.verify(ledger)

            self.plant(write, key)

    def plant_repetition(self, story: Story) -> None:
        """Applies a write twice whose outcome is recorded as unknown."""
        key = self.create_key(story, 0)
        write = story.writes[0]
        for _ in range(2):
            self.plant(write, key)

        ledger = Ledger()
        ledger.record(key.name, {write.state}, is_acknowledged=False)
        with must_detect(f"the repetition of {kind_of(story, 0)}"):
            self.verify(ledger)


def kind_of(story: Story, position: int) -> str:
    return f"write {position} of {story.name}"
