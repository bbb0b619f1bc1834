"""Runs a comparison. All its systems stay up and take turns, so that a drift in the machine's speed affects them alike."""

import sys
from collections import deque
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory

from generators import Load, Sample, Turn
from systems import PORTS_PER_SYSTEM, Deployment, System


@dataclass
class Workload:
    """A row of the report."""

    name: str
    load: Load
    # Precedes each run, and is not measured.
    prepare: Load | None = None
    # The name of a workload by whose rate this one's is divided.
    relative_to: str | None = None
    # All rounds of one phase end before the next phase begins.
    phase: str = ""


@dataclass
class Comparison:
    """In each round, every workload runs at every system."""

    systems: Sequence[System]
    workloads: Sequence[Workload]
    rounds: int
    # The numerator and denominator of each reported ratio of rates.
    ratios: Sequence[tuple[System, System]] = ()
    # Runs once at each system before the first round, and is not measured.
    prepare: Sequence[Load] = ()
    # Each round begins with the next system, since a system shares the disk with the background work of the one before it.
    rotates: bool = True


# The sample of each round, by workload name and system.
Results = dict[str, dict[System, list[Sample]]]


def run(comparison: Comparison, base_port: int) -> Results:
    with ExitStack() as cleanup:
        deployments = {}
        for index, system in enumerate(comparison.systems):
            directory = Path(cleanup.enter_context(TemporaryDirectory(prefix="henge-throughput-")))
            deployments[system] = system.start(directory, base_port + index * PORTS_PER_SYSTEM, cleanup)

        for system, deployment in deployments.items():
            for load in comparison.prepare:
                load.run(Turn(system, deployment, is_first_round=True))

        results: Results = {}
        for _, workloads in groupby(comparison.workloads, lambda workload: workload.phase):
            results |= run_phase(comparison, list(workloads), deployments)
    return results


def run_phase(comparison: Comparison, workloads: list[Workload], deployments: dict[System, Deployment]) -> Results:
    order = deque(comparison.systems)
    results: Results = {workload.name: {system: [] for system in order} for workload in workloads}

    for number in range(1, comparison.rounds + 1):
        for workload in workloads:
            for system in order:
                print(f"round {number} of {comparison.rounds}: {workload.name} at {system.name}", file=sys.stderr)
                turn = Turn(system, deployments[system], is_first_round=number == 1)
                if workload.prepare:
                    workload.prepare.run(turn)
                results[workload.name][system].append(workload.load.run(turn))

        if comparison.rotates:
            order.rotate(-1)
    return results
