"""Load over the native protocol, through `henge shell`."""

import json
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

from ledger import Ledger, must_detect
from peers import ENVIRONMENT, Cluster, require
from workload import Load

WRITES_PER_STEP = 100
# Enough to include a delete.
WRITES_PER_OUTAGE = 15


class Shell:
    """One long-lived client, which learns the ring when it starts."""

    def __init__(self, program: Path, cluster: Cluster) -> None:
        command = [str(program), "--json", "--peer", cluster.addresses(), "shell"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, env=ENVIRONMENT)
        self.errors: list[str] = []

    def request(self, command: str, key: str, *arguments: object) -> Any:
        """Returns the response, or None after an error."""
        assert self.process.stdin and self.process.stdout
        print(command, key, *arguments, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        require(line, "a client has exited")
        if not line.startswith("{"):
            self.errors.append(f"{command} {key}: {line.strip()}")
            return None
        response = json.loads(line)
        require(response["key"] == key, f"{command} {key} was answered with {line}")
        return response

    def close(self) -> None:
        self.process.communicate()


class NativeLoad(Load):
    """Puts new keys, deletes some, and increments a counter, with the client of the old release."""

    rest_s = 0.01

    def __init__(self, name: str, cluster: Cluster, old: Path) -> None:
        super().__init__(name)
        self.cluster = cluster
        self.shell = Shell(old, cluster)
        self.errors = self.shell.errors

    def quota(self) -> dict[str, int]:
        is_degraded = any(peer.has_exited() for peer in self.cluster.members)
        return {"writes": WRITES_PER_OUTAGE if is_degraded else WRITES_PER_STEP}

    def run_round(self, number: int) -> None:
        self.write({number}, "put", f"{self.name}:{number}", number)
        self.write({(total or 0) + 1 for total in self.ledger.states(self.name)}, "incr", self.name)

        # A put with an unknown outcome may still apply after a delete.
        doomed = f"{self.name}:{number // 2}"
        if number % 6 == 0 and len(self.ledger.states(doomed)) == 1:
            self.write({None}, "del", doomed)

        key = f"{self.name}:{number // 3}"
        if response := self.shell.request("get", key, "-r", "quorum"):
            self.ledger.check(key, response.get("value"))

    def write(self, outcomes: set[int | None], command: str, key: str, *arguments: object) -> None:
        # Strict, because only quorums of owners are sure to intersect those of later reads.
        is_acknowledged = self.shell.request(command, key, *arguments, "--strict") is not None
        self.ledger.record(key, outcomes, is_acknowledged)
        self.acknowledged["writes"] += is_acknowledged

    def verify(self, ledger: Ledger) -> None:
        """Reads every replica, with the old client and the new one."""
        with closing(Shell(self.cluster.program, self.cluster)) as new_shell:
            for shell in (self.shell, new_shell):
                for key in ledger.allowed:
                    response = shell.request("get", key, "-r", "all")
                    require(response, f"cannot read {key}: {shell.errors[-1:]}")
                    ledger.check(key, response.get("value"))

    def run_controls(self) -> None:
        key = f"{self.name}:control"
        ledger = Ledger()
        ledger.record(key, {1}, is_acknowledged=True)
        with must_detect(f"a lost write of {key}"):
            self.verify(ledger)

        for _ in range(2):
            require(self.shell.request("incr", key), f"cannot increment {key}: {self.errors[-1:]}")
        with must_detect(f"a repeated increment of {key}"):
            self.verify(ledger)

        ledger.record(key, {None}, is_acknowledged=True)
        with must_detect(f"an undone delete of {key}"):
            self.verify(ledger)
