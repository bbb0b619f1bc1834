"""Counts the instructions of henge's peers with callgrind, which does not see the kernel."""

import re
import shutil
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from generators import Load, Metric, Sample, Turn
from peers import require
from programs import output_of
from systems import Henge


@dataclass(frozen=True)
class UnderCallgrind(Henge):
    """It cannot run scripts, since they would exceed their time limits."""

    def launcher(self, directory: Path) -> list[str]:
        require(shutil.which("valgrind"), "valgrind is not on PATH; install it")
        output = f"--callgrind-out-file={directory}/calls.%p"
        return ["valgrind", "--tool=callgrind", "--trace-children=yes", "--instr-atstart=no", output]


@dataclass
class Profile:
    total: int = 0
    # By function, with its callees.
    inclusive: Counter[str] = field(default_factory=Counter)

    def add(self, dump: Path) -> None:
        names: dict[str, str] = {}

        def function(reference: str) -> str:
            # Only the first reference has the name after the number. A recursive function has a suffix for its depth.
            number, _, name = reference.partition(" ")
            return names.setdefault(number, re.sub(r"'\d+$", "", name))

        caller = callee = ""
        is_call = False
        for line in dump.read_text().splitlines():
            kind, _, reference = line.partition("=")
            if kind == "fn":
                caller = function(reference)
            elif kind == "cfn":
                callee = function(reference)
            elif kind == "calls":
                is_call = True
            elif cost := re.match(r"[-+*\d]+ (\d+)", line):
                if not is_call:
                    self.total += int(cost[1])
                elif callee != caller:
                    self.inclusive[callee] += int(cost[1])
                is_call = False


@dataclass
class Instructions:
    """The instructions per request of a load, over all peers. Lists the costliest functions on standard error."""

    load: Load
    least_percent: float

    def run(self, turn: Turn) -> Sample:
        def control(*command: str) -> None:
            for pid in turn.deployment.pids:
                output_of("vgdb", f"--pid={pid}", *command)

        control("instrumentation", "on")
        control("zero")
        sample = self.load.run(turn)
        control("instrumentation", "off")
        control("dump")

        profile = Profile()
        for pid in turn.deployment.pids:
            [dump] = turn.deployment.directory.glob(f"calls.{pid}.*")
            profile.add(dump)
            dump.unlink()

        requests = sample[Metric.REQUESTS]
        require(requests, "no request completed; raise --seconds")

        print(f"{profile.total / requests:10,.0f} for each of {requests:,} requests", file=sys.stderr)
        for function, count in profile.inclusive.most_common():
            if 100 * count >= self.least_percent * profile.total:
                print(f"{count / requests:10,.0f} {count / profile.total:4.0%}  {function}", file=sys.stderr)
        return {Metric.INSTRUCTIONS: profile.total / requests, Metric.ERRORS: sample[Metric.ERRORS]}
