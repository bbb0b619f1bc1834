"""Runs a comparison. All its systems stay up and take turns, so that a drift in the machine's speed affects them alike."""

import sys
import time
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory

from generators import Load, Sample, Turn
from programs import thread_microseconds
from systems import PORTS_PER_SYSTEM, Deployment, System

# Servers are idle if together they take less than this share of a core during one window.
IDLE_CORE_SHARE = 0.2
IDLE_WINDOW_S = 0.1
# Bounds the length of a comparison if some background work never ends.
IDLE_TIMEOUT_S = 3


@dataclass
class Workload:
    """A row of the report."""

    name: str
    load: Load
    # Run once at each system before the first round, even if several workloads need them, and are not measured.
    needs: Sequence[Load] = ()
    # Precedes each run, and is not measured.
    prepare: Load | None = None
    # The name of a workload by whose rate this one's is divided.
    relative_to: str | None = None
    # All rounds of one phase end before the next phase begins.
    phase: str = ""
    # The systems at which the workload does not run.
    omits: Sequence[System] = ()


@dataclass
class Comparison:
    """In each round, every workload runs at every system."""

    systems: Sequence[System]
    workloads: Sequence[Workload]
    rounds: int
    # The numerator and denominator of each reported ratio of rates.
    ratios: Sequence[tuple[System, System]] = ()
    # Each round begins with the next system, since a system shares the disk with the background work of the one before it.
    rotates: bool = True
    # Each run waits for that work, such as a lagging replica or the reclaiming of expired keys. Needs Linux.
    waits_for_idle: bool = False


# The sample of each round, by workload name and system.
Results = dict[str, dict[System, list[Sample]]]


def run(comparison: Comparison, base_port: int) -> Results:
    with ExitStack() as cleanup:
        deployments = {}
        for index, system in enumerate(comparison.systems):
            directory = Path(cleanup.enter_context(TemporaryDirectory(prefix="henge-throughput-")))
            deployments[system] = system.start(directory, base_port + index * PORTS_PER_SYSTEM, cleanup)

        prepare(comparison.workloads, deployments)

        results: Results = {}
        for _, workloads in groupby(comparison.workloads, lambda workload: workload.phase):
            results |= run_phase(comparison, list(workloads), deployments)
    return results


def prepare(workloads: Sequence[Workload], deployments: dict[System, Deployment]) -> None:
    loads: list[Load] = []
    for workload in workloads:
        loads += [load for load in workload.needs if load not in loads]

    for system, deployment in deployments.items():
        print(f"preparing {system.name}", file=sys.stderr)
        for load in loads:
            load.run(Turn(system, deployment, is_first_round=True))


def wait_for_idle(deployments: Iterable[Deployment]) -> None:
    pids = [pid for deployment in deployments for pid in deployment.pids]

    def cpu_seconds() -> float:
        return sum(sum(thread_microseconds(pid).values()) for pid in pids) / 1e6

    deadline = time.monotonic() + IDLE_TIMEOUT_S
    while time.monotonic() < deadline:
        before = cpu_seconds()
        time.sleep(IDLE_WINDOW_S)
        if cpu_seconds() - before < IDLE_CORE_SHARE * IDLE_WINDOW_S:
            return
    print(f"the servers are still busy after {IDLE_TIMEOUT_S} s", file=sys.stderr)


def run_phase(comparison: Comparison, workloads: list[Workload], deployments: dict[System, Deployment]) -> Results:
    order = deque(comparison.systems)
    results: Results = {workload.name: {system: [] for system in order} for workload in workloads}

    for number in range(1, comparison.rounds + 1):
        for workload in workloads:
            for system in order:
                if system in workload.omits:
                    continue

                print(f"round {number} of {comparison.rounds}: {workload.name} at {system.name}", file=sys.stderr)
                turn = Turn(system, deployments[system], is_first_round=number == 1)
                if workload.prepare:
                    workload.prepare.run(turn)
                if comparison.waits_for_idle:
                    wait_for_idle(deployments.values())
                results[workload.name][system].append(workload.load.run(turn))

        if comparison.rotates:
            order.rotate(-1)
    return results
