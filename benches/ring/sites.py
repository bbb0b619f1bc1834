#!/usr/bin/env python3
"""Measures six peers in three zones, with a delay on the links between zones. Needs Linux, Python 3.11+ and curl.

  majority  the latency of Redis commands at each peer, in round trips between zones
  local     the same with --resp-r 1 --resp-w 1, beside a cluster without delay
  loss      errors at the other peers while one zone is frozen, and then killed
  upload    the speed of an upload over HTTP, beside a cluster without delay
  repair    the speed at which a replaced peer is rebuilt, likewise

The binary is built unless HENGE names it. Exits with 1 if a target is missed.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median, quantiles

from peers import (
    Cluster,
    Peer,
    build,
    from_environment,
    require,
    temporary_cluster,
)
from redis_load import VALUE, Client, Sample

ZONES = 3
PEERS = 6
# In the order in which they run on the same keys. Each has the round trips that it may take.
COMMANDS = {
    "SET": (["SET", "s{}", VALUE], 2),
    "GET": (["GET", "s{}"], 1),
    "INCR": (["INCR", "c{}"], 2),
    "HSET": (["HSET", "h{}", "field", VALUE], 2),
    "DEL": (["DEL", "s{}"], 2),
    "SET NX": (["SET", "n{}", VALUE, "NX"], 4),
}
LOCAL_RATIO_MAX = 2
RATE_RATIO_MIN = 0.5
FAILOVER_S = 1
# Enough for every link's round trip to be measured, and for the windows to follow.
SETTLE_S = 2


class Sites:
    def __init__(self, cluster: Cluster, delay_ms: int, flags: Sequence[str]) -> None:
        self.cluster = cluster
        self.resp_ports = [next(cluster.ports) for _ in range(PEERS)]
        delay = ["--zone-delay", f"{delay_ms}ms"] if delay_ms else []
        for number, port in enumerate(self.resp_ports):
            cluster.start_peer("--zone", f"zone-{number % ZONES}", "--resp", f"127.0.0.1:{port}", *delay, *flags)
        cluster.form_from(cluster.started)
        time.sleep(SETTLE_S)

    def latencies(self, command: str, keys: int) -> list[list[float]]:
        """For each peer, the milliseconds of a command on each of some keys. Each peer has one command in flight."""

        def at(port: int) -> list[float]:
            client, times = Client(port), []
            for number in range(keys):
                start = time.monotonic()
                client.call(*(word.format(f"{port}:{number}") for word in COMMANDS[command][0]))
                times.append(1000 * (time.monotonic() - start))
            return times

        with ThreadPoolExecutor(PEERS) as pool:
            return list(pool.map(at, self.resp_ports))

    def warm_up(self) -> None:
        """Makes a conditional write in every partition, whose first one elects its proposer."""
        for first in range(0, 3000, 100):
            Client(self.resp_ports[0]).pipeline([["SET", f"warm:{number}", "", "NX"] for number in range(first, first + 100)])


@contextmanager
def sites(program: Path, delay_ms: int, *flags: str) -> Iterator[Sites]:
    with temporary_cluster(program, frontends=["http"]) as cluster:
        yield Sites(cluster, delay_ms, flags)


def judge(is_met: bool, result: str) -> bool:
    print(f"{'met' if is_met else 'MISSED':<7}{result}", flush=True)
    return is_met


def majority(program: Path, arguments: argparse.Namespace) -> bool:
    results = []
    with sites(program, arguments.delay) as distant:
        for command, (_, target) in COMMANDS.items():
            if command == "SET NX":
                distant.warm_up()
            by_peer = distant.latencies(command, arguments.commands)
            times = [ms for peer in by_peer for ms in peer]
            worst = max(quantiles(peer, n=10)[-1] for peer in by_peer)
            trips = int(worst // (2 * arguments.delay))
            figures = f"median {median(times):.0f} ms, p90 {worst:.0f} ms at the slowest peer"
            shares = sorted(Counter(int(ms // (2 * arguments.delay)) for ms in times).items())
            figures += " (" + ", ".join(f"{count / len(times):.0%} in {trips}" for trips, count in shares) + ")"
            results.append(judge(trips <= target, f"{command}: {figures}: {trips} round trips; the target is {target}"))
    return all(results)


def local(program: Path, arguments: argparse.Namespace) -> bool:
    flags, results = ["--resp-r", "1", "--resp-w", "1"], []
    with sites(program, arguments.delay, *flags) as distant, sites(program, 0, *flags) as near:
        for command in list(COMMANDS)[:-1]:
            far_ms, near_ms = (
                median(ms for peer in cluster.latencies(command, 10 * arguments.commands) for ms in peer)
                for cluster in (distant, near)
            )
            figures = f"median {far_ms:.2f} ms, and {near_ms:.2f} ms without delay: {far_ms / near_ms:.2f} x"
            results.append(judge(far_ms <= LOCAL_RATIO_MAX * near_ms, f"local {command}: {figures}; the limit is {LOCAL_RATIO_MAX} x"))
    return all(results)


def loss(program: Path, arguments: argparse.Namespace) -> bool:
    results = []
    for name, number in [("frozen", signal.SIGSTOP), ("killed", signal.SIGKILL)]:
        with sites(program, arguments.delay) as distant:
            distant.warm_up()
            ports = [str(port) for index, port in enumerate(distant.resp_ports) if index % ZONES]
            command = [sys.executable, "-B", str(Path(__file__).with_name("redis_load.py")), "200", "10000", *ports]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as load:
                time.sleep(3)
                lost = time.monotonic()
                for peer in distant.cluster.members[::ZONES]:
                    if peer.process:
                        peer.process.send_signal(number)
                time.sleep(arguments.outage)
                samples = [Sample(*fields) for fields in json.loads(load.communicate()[0])]
        later = [sample for sample in samples if sample.due >= lost + FAILOVER_S]
        errors, earlier = sum(sample.is_error for sample in later), sum(sample.is_error for sample in samples)
        figures = f"{errors} of {len(later)} commands sent after {FAILOVER_S} s failed, and {earlier - errors} before"
        results.append(judge(not errors, f"a zone is {name}: {figures}; the slowest took {max(s.latency_ms for s in later):.0f} ms"))
    return all(results)


def compare_rates(title: str, unit: str, distant: Sequence[float], near: Sequence[float]) -> bool:
    ratio = median(distant) / median(near)
    figures = f"{median(distant):.0f} {unit}, and {median(near):.0f} without delay"
    return judge(ratio >= RATE_RATIO_MIN, f"{title}: {figures}: {ratio:.2f} x; the target is {RATE_RATIO_MIN} x")


def upload(program: Path, arguments: argparse.Namespace) -> bool:
    with sites(program, arguments.delay) as distant, sites(program, 0) as near:
        file = near.cluster.directory / "file"
        file.write_bytes(os.urandom(1 << 20) * arguments.mib)

        def speed(cluster: Cluster, run: int) -> float:
            os.sync()
            url, start = f"http://{cluster.http_addresses[run]}/kv/file-{run}", time.monotonic()
            subprocess.run(["curl", "-qsSf", "--noproxy", "*", "-o", os.devnull, "-T", file, url], check=True)
            return float(arguments.mib / (time.monotonic() - start))

        speeds = [[speed(each.cluster, run) for each in (distant, near)] for run in range(3)]
    return compare_rates("upload", "MiB/s", *zip(*speeds, strict=True))


def rebuild(cluster: Cluster, peer: Peer) -> float:
    """Replaces a peer with an empty one, and returns the keys per second until it is complete."""

    def status() -> dict[str, int]:
        return next((status for status in cluster.statuses() if status["name"] == peer.name), {})

    peer.kill()
    shutil.rmtree(peer.directory)
    peer.flags = [*peer.flags, "--replace", peer.name, "--from", cluster.members[-1].address]
    peer.start(cluster.program)
    start = time.monotonic()
    while status().get("incomplete_partitions") != 0:
        require(not peer.has_exited(), f"{peer.name} has exited: {peer.last_log_line()}")
        time.sleep(0.1)
    return status()["keys"] / (time.monotonic() - start)


def repair(program: Path, arguments: argparse.Namespace) -> bool:
    with sites(program, arguments.delay) as distant, sites(program, 0) as near:
        records = near.cluster.directory / "records.jsonl"
        records.write_text("".join(json.dumps({"key": f"key:{key}", "value": VALUE}) + "\n" for key in range(arguments.keys)))
        for each in (distant, near):
            each.cluster.run("load", str(records))
        rates = [[rebuild(each.cluster, each.cluster.members[run]) for each in (distant, near)] for run in range(3)]
    return compare_rates("repair", "keys/s", *zip(*rates, strict=True))


PARTS = {"majority": majority, "local": local, "loss": loss, "upload": upload, "repair": repair}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="what to measure (default: all)")
    parser.add_argument("--delay", type=int, default=30, help="milliseconds one way between zones (default: %(default)s)")
    parser.add_argument("--commands", type=int, default=50, help="commands of each kind at each peer (default: %(default)s)")
    parser.add_argument("--outage", type=int, default=20, help="seconds without the lost zone (default: %(default)s)")
    parser.add_argument("--mib", type=int, default=512, help="size of the upload (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys in the cluster to repair (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.delay, arguments.commands - 1, arguments.outage - FAILOVER_S, arguments.mib, arguments.keys) <= 0:
        parser.error(f"sizes and --delay must be positive, --commands at least 2, and --outage above {FAILOVER_S}")
    program = from_environment("HENGE") or build("--bin", "henge")
    results = [PARTS[part](program, arguments) for part in arguments.parts]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
