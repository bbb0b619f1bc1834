#!/usr/bin/env python3
"""Measures the change feed on five peers: its latency, the rate that one consumer follows, and the cost of idle consumers.

The binary is built from git, unless HENGE names it. If ETCD names that program, five of its members take turns with henge in the
measurement of latency, through their JSON gateway.
"""

import argparse
import base64
import itertools
import json
import os
import queue
import random
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from peers import (
    ENVIRONMENT,
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
)

sys.path.append(str(Path(__file__).parent.parent / "etcd"))
from members import etcd_cluster

PEERS = 5
# Longer than the feed's pause between comparisons, so that each write meets a waiting consumer.
WRITE_PAUSE_S = 0.06
LOAD_SECONDS = 20
IDLE_CONSUMERS = 1_000
# Two waits of the default length.
IDLE_SECONDS = 60


def send(connection: HTTPConnection, method: str, path: str, body: object) -> Any:
    connection.request(method, path, json.dumps(body), {"Content-Type": "application/json"})
    response = connection.getresponse()
    content = response.read()
    require(response.status < HTTPStatus.MULTIPLE_CHOICES, f"{method} {path}: {response.status} {content!r}")
    return json.loads(content or "null")


def henge_pages(address: str, subject: dict[str, str]) -> Iterator[Any]:
    connection = HTTPConnection(address)
    page = {"cursor": None}
    while True:
        page = send(connection, "POST", "/changes", {**subject, "cursor": page["cursor"]})
        yield page


def etcd_pages(address: str, key: str) -> Iterator[Any]:
    connection = HTTPConnection(address)
    connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": key}}))
    for line in connection.getresponse():
        yield json.loads(line)["result"]


def follow(pages: Iterator[Any], on_events: Callable[[], object]) -> None:
    """Reads pages in the background, until their server ends."""

    def run() -> None:
        with suppress(OSError, HTTPException):
            for page in pages:
                if page.get("events"):
                    on_events()

    threading.Thread(target=run, daemon=True).start()


@dataclass
class Watched:
    name: str
    write: Callable[[int], object]
    arrivals: queue.Queue[float] = field(default_factory=queue.Queue)
    latencies_ms: list[float] = field(default_factory=list)


def watch(name: str, pages: Iterator[Any], write: Callable[[int], object]) -> Watched:
    watched = Watched(name, write)
    follow(pages, lambda: watched.arrivals.put(time.perf_counter()))
    return watched


def measure_latency(cluster: Cluster, writes: int) -> None:
    """From the start of a write at one server, to its event at a consumer of another."""
    first, second = cluster.http_addresses[:2]
    writer = HTTPConnection(first)
    systems = [
        watch("henge, a key", henge_pages(second, {"key": "config"}), lambda n: send(writer, "PUT", "/kv/config", n)),
        watch("henge, a prefix", henge_pages(second, {"prefix": "doc:"}), lambda n: send(writer, "PUT", f"/kv/doc:{n}", n)),
    ]

    with ExitStack() as cleanup:
        if etcd := from_environment("ETCD"):
            first, second, *_ = cleanup.enter_context(etcd_cluster(str(etcd), PEERS, cluster.directory, cluster.ports))
            etcd_writer, key = HTTPConnection(first), base64.b64encode(b"config").decode()
            put = {"key": key, "value": key}
            systems.append(watch("etcd, a key", etcd_pages(second, key), lambda _: send(etcd_writer, "POST", "/v3/kv/put", put)))

        time.sleep(1)
        for number, watched in itertools.product(range(writes), systems):
            started = time.perf_counter()
            watched.write(number)
            watched.latencies_ms.append((watched.arrivals.get(timeout=5) - started) * 1000)
            time.sleep(WRITE_PAUSE_S / len(systems) * random.uniform(1, 2))
            require(watched.arrivals.empty(), f"{watched.name}: an event was repeated, which would spoil the next sample")

    print("| Watched | Median in ms | p99 |\n|---|---|---|")
    for watched in systems:
        percentiles = statistics.quantiles(watched.latencies_ms, n=100)
        print(f"| {watched.name} | {percentiles[49]:.1f} | {percentiles[98]:.1f} |", flush=True)


def measure_rate(cluster: Cluster, rate: int) -> None:
    """`henge watch` follows all keys during a load, and then gets a marker that is written after it."""
    command = [str(cluster.program), "--peer", cluster.addresses(), "watch", ""]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=ENVIRONMENT) as watcher, ExitStack() as cleanup:
        cleanup.callback(watcher.kill)
        lines = iter(watcher.stdout or ())
        next(line for line in lines if line.startswith(b'{"as_of"'))

        counts = {"events": 0, "resets": 0}

        def count_until_marker() -> None:
            for line in itertools.takewhile(lambda line: b"end-of-load" not in line, lines):
                counts["resets" if line.startswith(b'{"reset"') else "events"] += 1

        reader = threading.Thread(target=count_until_marker, daemon=True)
        reader.start()
        load = ["--mix", "put", "--keys", "10000000", "--rate", str(rate), "--seconds", str(LOAD_SECONDS), "--warm-up", "0"]
        (result,) = cluster.run("bench", *load)
        ended = time.perf_counter()
        send(HTTPConnection(cluster.http_addresses[0]), "PUT", "/kv/end-of-load", 1)
        reader.join()
        lag_ms = (time.perf_counter() - ended) * 1000

    print(f"\n{result['per_second']:,.0f} puts a second for {LOAD_SECONDS} s: {counts['events']:,} events, {counts['resets']} resets")
    print(f"The next write arrived after {lag_ms:.0f} ms", flush=True)


def cores_used(cluster: Cluster, seconds: int) -> float:
    def processor_seconds() -> float:
        stats = [Path(f"/proc/{peer.process.pid}/stat").read_text().split() for peer in cluster.members if peer.process]
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    before = processor_seconds()
    time.sleep(seconds)
    return (processor_seconds() - before) / seconds


def measure_idle_consumers(cluster: Cluster) -> None:
    """Each has a prefix of its own, and so compares all partitions."""
    without = cores_used(cluster, IDLE_SECONDS // 3)
    for number, address in zip(range(IDLE_CONSUMERS), itertools.cycle(cluster.http_addresses)):
        follow(henge_pages(address, {"prefix": f"idle{number}:"}), lambda: None)
        time.sleep(0.005)

    time.sleep(2)
    used = cores_used(cluster, IDLE_SECONDS)
    require(threading.active_count() > IDLE_CONSUMERS, "a consumer has failed")
    print(f"\nAll peers together use {without:.3f} cores without consumers, and {used:.3f} with {IDLE_CONSUMERS:,} idle ones")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--writes", type=int, default=300, help="for each latency")
    parser.add_argument("--rate", type=int, default=10_000, help="puts a second")
    options = parser.parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")

    measurements: list[Callable[[Cluster], None]] = [
        lambda cluster: measure_latency(cluster, options.writes),
        lambda cluster: measure_rate(cluster, options.rate),
        measure_idle_consumers,
    ]
    for measure in measurements:
        with temporary_cluster(program, ["--memory", "1GiB"], frontends=["http"]) as cluster:
            cluster.form(PEERS)
            measure(cluster)


if __name__ == "__main__":
    main()
