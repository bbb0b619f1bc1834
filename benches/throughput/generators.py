"""The load generators. Each sends one run to a system and returns what it measured. All values have 100 bytes."""

import csv
import hashlib
import json
import resource
import socket
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import cache
from pathlib import Path
from statistics import median
from typing import Literal, Protocol

from peers import load_generator, require
from programs import THIS_BUILD, output_of, thread_microseconds
from systems import Deployment, System

VALUE = "x" * 100


class Metric(Enum):
    RATE = "per second"
    INSTRUCTIONS = "instructions per request"
    P50 = "p50, ms"
    P99 = "p99, ms"
    ERRORS = "errors in all rounds"
    MISSES = "misses, %"
    REQUESTS = "requests"
    GENERATOR_CPU = "generator, % of a core"
    CORE_THREAD_CPU = "core thread, CPU µs"
    FIRST_PEER_CPU = "first peer, CPU µs"
    ALL_PEERS_CPU = "all peers, CPU µs"


Sample = dict[Metric, float]
KeyOrder = Literal["sequential", "uniform", "zipfian"]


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
    pipeline: int = 16

    def run(self, turn: Turn) -> Sample:
        target = ["-p", turn.deployment.resp_ports[0], *turn.deployment.resp_flags]
        flags = ["-c", 50, "-P", self.pipeline, "-r", self.keys, "-n", self.requests, "--csv"]
        arguments = self.arguments.replace("#", "__rand_int__").replace("VALUE", VALUE).split()

        rows = list(csv.reader(output_of("redis-benchmark", *target, *flags, *arguments).splitlines()))
        return {Metric.RATE: float(rows[-1][1])}


@cache
def resp_load() -> str:
    return str(load_generator("resp_load"))


@dataclass
class RespLoad:
    """`resp_load` of benches/load, with its clients spread over the nodes that accept writes. Errors do not count in the rate."""

    script: str
    keys: int
    seconds: float | None = None
    clients: int = 50
    pipeline: int = 16
    requests: int | None = None
    order: KeyOrder = "sequential"
    # The run fails if more of its requests find no key, or an unmet condition.
    misses_percent_max: float = 100
    first_node_only: bool = False
    # For some systems, a command that ends each pipeline with a write, and is not counted.
    after: Mapping[System, str] = field(default_factory=dict)

    def run(self, turn: Turn) -> Sample:
        ports = turn.deployment.resp_ports
        if self.first_node_only and not turn.system.spreads_clients:
            ports = ports[:1]

        flags: list[object] = ["--clients", self.clients, "--pipeline", self.pipeline, "--ports", *ports]
        flags += ["--keys", self.keys, "--order", self.order]
        if self.seconds is not None:
            flags += ["--seconds", self.seconds]
        if self.requests is not None:
            flags += ["--requests", self.requests]
        if turn.system in self.after:
            flags += ["--after", self.after[turn.system]]

        program = resp_load()
        cpu_before = children_cpu_seconds()
        result = json.loads(output_of(program, self.script, *flags))
        cpu_seconds = children_cpu_seconds() - cpu_before

        subject = f"{self.script} at {turn.system.name}"
        if result["errors"]:
            print(f"{subject}: {result['errors']} errors, the first: {result['first_error']}", file=sys.stderr)
        require(result["completed"], f"{subject}: no request succeeded")

        misses_percent = 100 * result["misses"] / result["completed"]
        require(misses_percent <= self.misses_percent_max, f"{subject}: {misses_percent:.3g}% of the replies were null, empty or 0")

        sample = {
            Metric.RATE: result["per_second"],
            Metric.P50: result["p50_ms"],
            Metric.P99: result["p99_ms"],
            Metric.ERRORS: result["errors"],
            Metric.REQUESTS: result["completed"],
            Metric.GENERATOR_CPU: 100 * cpu_seconds / result["seconds"],
        }
        if 0 < self.misses_percent_max < 100:
            sample[Metric.MISSES] = misses_percent
        return sample


def children_cpu_seconds() -> float:
    """Counts only processes that have exited, and so none of the servers."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@dataclass
class OneWriter:
    """One client at the first node, which waits for the reply to each SET."""

    keys: int
    seconds: float
    # At this system, WAITAOF follows each reply. In a pipeline with the SET, it takes hundreds of milliseconds for a lone client.
    waits_at: System

    def run(self, turn: Turn) -> Sample:
        latencies: list[float] = []
        with socket.create_connection(("127.0.0.1", turn.deployment.resp_ports[0])) as server, server.makefile("rb") as replies:

            def call(command: str, first_line: bytes) -> None:
                server.sendall(f"{command}\r\n".encode())
                line = replies.readline()
                require(line.strip() == first_line, f"{turn.system.name} replied {line!r}")

            deadline = time.monotonic() + self.seconds
            while (began := time.monotonic()) < deadline or not latencies:
                call(f"SET single:{len(latencies) % self.keys} {VALUE}", b"+OK")
                if turn.system == self.waits_at:
                    call("WAITAOF 1 1 0", b"*2")
                    replies.readline()
                    replies.readline()
                latencies.append(time.monotonic() - began)
        return {Metric.RATE: len(latencies) / sum(latencies), Metric.P50: 1000 * median(latencies)}


@dataclass
class Fill:
    """Runs a command once on each key, and measures nothing."""

    script: str
    keys: int
    clients: int = 50
    first_node_only: bool = False

    def run(self, turn: Turn) -> Sample:
        load = RespLoad(self.script, self.keys, clients=self.clients, requests=self.keys, first_node_only=self.first_node_only)
        require(not load.run(turn)[Metric.ERRORS], f"{turn.system.name} did not store all keys of {self.script}")
        return {}


@dataclass
class Once:
    """Runs a load only in the first round."""

    load: Load

    def run(self, turn: Turn) -> Sample:
        return self.load.run(turn) if turn.is_first_round else {}


@dataclass
class HengeBench:
    """`henge bench`: the native protocol at henge, and elsewhere RESP with WAIT 1, so that all writes reach two copies."""

    operation: str
    keys: int
    seconds: float
    connections: int = 64
    pipeline: int = 16
    route: str = "owner"
    # When reads populate the keys.
    fills: Literal["every round", "first round", "never"] = "every round"
    warm_up_seconds: float = 1

    def run(self, turn: Turn) -> Sample:
        deployment = turn.deployment
        if deployment.native_address:
            target = ["--peer", deployment.native_address, *deployment.native_flags, "--route", self.route]
        else:
            target = ["--redis", f"127.0.0.1:{deployment.resp_ports[0]}", "--wait", "1"]

        flags = ["--mix", self.operation, "-c", self.connections, "-P", self.pipeline, "-k", self.keys, "-s", len(VALUE)]
        flags += ["--seconds", self.seconds, "--warm-up", self.warm_up_seconds]
        if self.fills == "never" or (self.fills == "first round" and not turn.is_first_round):
            flags += ["--no-fill"]

        result = json.loads(output_of(THIS_BUILD.find(), "--json", "bench", *target, *flags))
        return {
            Metric.RATE: result["per_second"],
            Metric.P50: result[self.operation]["p50_ms"],
            Metric.P99: result[self.operation]["p99_ms"],
            Metric.ERRORS: sum(result["failed"].values()) + len(result["lost"]),
            Metric.REQUESTS: result["operations"],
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
    peers = {pid: thread_microseconds(pid) for pid in deployment.pids}
    [first] = (pid for pid in peers if f"{deployment.native_address}\0" in Path(f"/proc/{pid}/cmdline").read_text())
    return {
        # The core runs on the main thread, which has the id of its process.
        Metric.CORE_THREAD_CPU: peers[first][first],
        Metric.FIRST_PEER_CPU: sum(peers[first].values()),
        Metric.ALL_PEERS_CPU: sum(sum(threads.values()) for threads in peers.values()),
    }
