#!/usr/bin/env python3
"""Measures a continuous backup, an undo and a mirror on three peers, beside steady writes.

The binary is built from git, unless HENGE names it. Needs redis-benchmark.
"""

import argparse
import csv
import json
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from urllib.request import urlopen

from peers import (
    ENVIRONMENT,
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)

PEERS = 3
DAMAGED_DOCUMENTS = 5_000
TRANSACTIONS = 10_000
LAG_S_CAUGHT_UP = 2

Follower = subprocess.Popen[str]


def load(cluster: Cluster, numbers: Iterable[int], title: str) -> None:
    path = cluster.directory / "documents.jsonl"
    with path.open("w") as file:
        for number in numbers:
            ticket = {"title": title, "tenant": number % 1_000, "open": number % 3 == 0, "text": f"{number**7:0120}"}
            file.write(json.dumps({"key": f"ticket:{number}", "value": ticket}) + "\n")
    cluster.run("load", str(path))


def timed(action: Callable[[], object]) -> float:
    started = time.perf_counter()
    action()
    return time.perf_counter() - started


def lag_s(cluster: Cluster) -> float:
    with urlopen(f"http://{cluster.http_addresses[0]}/metrics") as response:
        (lag,) = re.findall(r"^henge_follower_lag_seconds\{.*\} (\S+)$", response.read().decode(), re.MULTILINE)
    return float(lag)


@contextmanager
def following(cluster: Cluster, *arguments: str) -> Iterator[Follower]:
    """Waits until the command has caught up. Afterwards, prints its peak memory."""
    command = [str(cluster.program), "--peer", cluster.addresses(), *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as follower:
        try:
            seconds = timed(lambda: require(follower.stdout and follower.stdout.readline(), f"henge {arguments[0]} has failed"))
            print(f"\nhenge {arguments[0]}: caught up after {seconds:.1f} s", flush=True)
            wait_until("its first report", lambda: cluster.statuses()[0]["follower_lags_ms"])
            wait_until("the follower", lambda: lag_s(cluster) < LAG_S_CAUGHT_UP)
            yield follower
            (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{follower.pid}/status").read_text())
            print(f"peak memory: {int(peak_kib) / 1024:.0f} MiB", flush=True)
        finally:
            follower.kill()
    for name in cluster.statuses()[0]["follower_lags_ms"]:
        cluster.run("cluster", "forget-follower", name)


def put_rate(cluster: Cluster, *flags: str) -> float:
    (result,) = cluster.run("bench", "--mix", "put", "--keys", "1000000", "--value-size", "200", *flags)
    return float(result["per_second"])


def transaction_rate(cluster: Cluster) -> float:
    """Sixteen clients write two keys each under one hash tag."""
    port = cluster.members[0].frontend("resp").rpartition(":")[2]
    command = ["MSET", "{users}user:__rand_int__", "x", "{users}address:__rand_int__", "x"]
    flags = ["-p", port, "-c", "16", "-n", str(TRANSACTIONS), "-r", "1000000", "--csv"]
    output = subprocess.run(["redis-benchmark", *flags, *command], capture_output=True, text=True, check=True).stdout
    return float(next(csv.DictReader(output.splitlines()))["rps"])


def measure_lag(cluster: Cluster, rate: int, seconds: int) -> None:
    lags = []
    with ThreadPoolExecutor() as threads:
        writer = threads.submit(put_rate, cluster, "--rate", str(rate), "--seconds", str(seconds))
        while not writer.done():
            lags.append(lag_s(cluster))
            time.sleep(0.23)
    print(f"{writer.result():,.0f} of {rate:,} puts a second; lag {statistics.median(lags):.1f} s, at most {max(lags):.1f} s", flush=True)


def measure_cost(cluster: Cluster, follower: Follower, name: str, rate: Callable[[], float], rounds: int) -> None:
    """The follower runs in every other turn."""
    alone, followed = [], []
    for _ in range(rounds):
        followed.append(rate())
        wait_until("the follower", lambda: lag_s(cluster) < LAG_S_CAUGHT_UP)
        follower.send_signal(SIGSTOP)
        alone.append(rate())
        follower.send_signal(SIGCONT)
        time.sleep(LAG_S_CAUGHT_UP)
        wait_until("the follower", lambda: lag_s(cluster) < LAG_S_CAUGHT_UP)

    ratios = sorted(with_follower / without for with_follower, without in zip(followed, alone))
    ratio = statistics.median(followed) / statistics.median(alone)
    print(f"{name}: {ratio:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}) of {statistics.median(alone):,.0f} a second", flush=True)


def measure_undo(cluster: Cluster, directory: str, documents: int) -> None:
    began = datetime.now(UTC).isoformat()
    load(cluster, range(0, documents, documents // DAMAGED_DOCUMENTS), "")
    ended = datetime.now(UTC).isoformat()
    time.sleep(LAG_S_CAUGHT_UP)

    reports = []
    seconds = timed(lambda: reports.extend(cluster.run("restore", directory, "--undo", began, ended)))
    print(f"undo: {reports[-1]['replaced']:,} documents in {seconds:.1f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=5_000, help="puts a second")
    parser.add_argument("--seconds", type=int, default=30, help="of those puts")
    parser.add_argument("--rounds", type=int, default=5, help="of the transactions")
    options = parser.parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")
    flags = ["--memory", "2GiB"]

    with temporary_cluster(program, flags, frontends=["http", "resp"]) as cluster:
        cluster.form(PEERS)
        load(cluster, range(options.documents), "The printer is on fire")

        directory = str(cluster.directory / "backup")
        with following(cluster, "backup", directory, "--follow") as follower:
            measure_lag(cluster, options.rate, options.seconds)
            measure_undo(cluster, directory, options.documents)
            measure_cost(cluster, follower, "transactions of one hash tag", lambda: transaction_rate(cluster), options.rounds)

        with temporary_cluster(program, flags) as standby:
            standby.form(PEERS)
            with following(cluster, "mirror", "--to", standby.addresses(), "--state", str(cluster.directory / "state")) as follower:
                measure_lag(cluster, options.rate, options.seconds)
                measure_cost(cluster, follower, "transactions of one hash tag", lambda: transaction_rate(cluster), options.rounds)


if __name__ == "__main__":
    main()
