"""The load generators. Each sends one run to a system and returns what it measured. All values have 100 bytes."""

import csv
import hashlib
import json
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Protocol

from peers import ROOT, require
from programs import THIS_BUILD, output_of
from systems import Deployment, System

VALUE = "x" * 100


class Metric(Enum):
    RATE = "per second"
    P50 = "p50, ms"
    P99 = "p99, ms"
    ERRORS = "errors in all rounds"
    CORE_THREAD_CPU = "core thread, CPU µs"
    FIRST_PEER_CPU = "first peer, CPU µs"
    ALL_PEERS_CPU = "all peers, CPU µs"


Sample = dict[Metric, float]


@dataclass
class Turn:
    """The system that a run goes to, and when."""

    system: System
    deployment: Deployment
    is_first_round: bool


class Load(Protocol):
    def run(self, turn: Turn) -> Sample: ...


@dataclass
class RedisBenchmark:
    """Stock redis-benchmark at the first node. It fails at the first error reply."""

    # A command, in which # is a random key number and VALUE a value, or the flags of a built-in test.
    arguments: str
    requests: int
    keys: int

    def run(self, turn: Turn) -> Sample:
        target = ["-p", turn.deployment.resp_ports[0], *turn.deployment.resp_flags]
        flags = ["-c", 50, "-P", 16, "-r", self.keys, "-n", self.requests, "--csv"]
        arguments = self.arguments.replace("#", "__rand_int__").replace("VALUE", VALUE).split()

        rows = list(csv.reader(output_of("redis-benchmark", *target, *flags, *arguments).splitlines()))
        return {Metric.RATE: float(rows[-1][1])}


@dataclass
class RespLoad:
    """benches/resp/load.py, with its clients spread over the nodes that accept writes."""

    script: str
    keys: int
    seconds: float | None = None
    clients: int = 50
    pipeline: int = 16
    # Stops after the last key.
    once: bool = False
    first_node_only: bool = False
    # For some systems, a command that ends each pipeline and is not counted.
    after: Mapping[System, str] = field(default_factory=dict)

    def run(self, turn: Turn) -> Sample:
        ports = turn.deployment.resp_ports
        if self.first_node_only:
            ports = ports[:1]

        flags = ["--clients", self.clients, "--pipeline", self.pipeline, "--keys", self.keys, "--ports", *ports]
        if self.seconds is not None:
            flags += ["--seconds", self.seconds]
        if self.once:
            flags += ["--once"]
        if turn.system in self.after:
            flags += ["--after", self.after[turn.system]]

        rate, p50, errors = output_of(sys.executable, ROOT / "benches/resp/load.py", self.script, *flags).split()
        return {Metric.RATE: float(rate), Metric.P50: float(p50), Metric.ERRORS: int(errors)}


@dataclass
class HengeBench:
    """`henge bench`: the native protocol at henge, and elsewhere RESP with WAIT 1, so that all writes reach two copies."""

    operation: str
    keys: int
    seconds: float
    connections: int = 64
    pipeline: int = 16
    route: str = "owner"
    # Whether reads populate the keys in every round, or only in the first.
    refills: bool = True

    def run(self, turn: Turn) -> Sample:
        deployment = turn.deployment
        if deployment.native_address:
            target = ["--peer", deployment.native_address, *deployment.native_flags, "--route", self.route]
        else:
            target = ["--redis", f"127.0.0.1:{deployment.resp_ports[0]}", "--wait", "1"]

        flags = ["--mix", self.operation, "-c", self.connections, "-P", self.pipeline, "-k", self.keys, "-s", len(VALUE)]
        flags += ["--seconds", self.seconds, "--warm-up", 1]
        if not (self.refills or turn.is_first_round):
            flags += ["--no-fill"]

        result = json.loads(output_of(THIS_BUILD.find(), "--json", "bench", *target, *flags))
        return {
            Metric.RATE: result["per_second"],
            Metric.P50: result[self.operation]["p50_ms"],
            Metric.P99: result[self.operation]["p99_ms"],
            Metric.ERRORS: sum(result["failed"].values()) + len(result["lost"]),
        }


@dataclass
class LuaScript:
    """Loads a script for EVALSHA, and measures nothing."""

    source: str

    def sha1(self) -> str:
        return hashlib.sha1(self.source.encode()).hexdigest()

    def run(self, turn: Turn) -> Sample:
        for port in turn.deployment.resp_ports:
            reply = output_of("redis-cli", "-p", port, *turn.deployment.resp_flags, "script", "load", self.source)
            require(reply == self.sha1(), f"{turn.system.name} refused the script: {reply}")
        return {}


@dataclass
class CpuTime:
    """The scheduler time that henge's threads take for each request of a load. Needs Linux."""

    load: RedisBenchmark

    def run(self, turn: Turn) -> Sample:
        before = cpu_microseconds(turn.deployment)
        self.load.run(turn)
        after = cpu_microseconds(turn.deployment)
        return {metric: (after[metric] - before[metric]) / self.load.requests for metric in after}


def cpu_microseconds(deployment: Deployment) -> Sample:
    peers = {pid: thread_microseconds(pid) for pid in output_of("pgrep", "-P", deployment.pid).split()}
    first = output_of("pgrep", "-P", deployment.pid, "-f", f"{deployment.native_address} ")
    return {
        # The core runs on the main thread, which has the id of its process.
        Metric.CORE_THREAD_CPU: peers[first][first],
        Metric.FIRST_PEER_CPU: sum(peers[first].values()),
        Metric.ALL_PEERS_CPU: sum(sum(threads.values()) for threads in peers.values()),
    }


def thread_microseconds(pid: str) -> dict[str, float]:
    times = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        # A thread may exit during the walk.
        with suppress(FileNotFoundError, ProcessLookupError):
            times[thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1000
    return times
