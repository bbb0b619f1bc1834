"""The checker: the states that each key may be in, given what its only writer was told."""

from collections.abc import Hashable, Iterator
from contextlib import contextmanager


class Violation(Exception):
    """A key is in a state that its writes do not explain."""


class Ledger:
    def __init__(self) -> None:
        self.allowed: dict[str, set[Hashable]] = {}

    def states(self, key: str) -> set[Hashable]:
        """None stands for an absent key."""
        return self.allowed.get(key, {None})

    def record(self, key: str, outcomes: set[Hashable], is_acknowledged: bool) -> None:
        """A write that was not acknowledged may apply once, or not at all."""
        self.allowed[key] = outcomes if is_acknowledged else outcomes | self.states(key)

    def check(self, key: str, state: Hashable) -> None:
        if state not in self.states(key):
            raise Violation(f"{key} is {state!r}, but should be one of {self.states(key)}")


@contextmanager
def must_detect(fault: str) -> Iterator[None]:
    """A negative control: the body must find a violation."""
    try:
        yield
    except Violation:
        return
    raise AssertionError(f"the checker missed {fault}")
