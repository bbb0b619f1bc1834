#!/usr/bin/env python3
"""Measures scans and the delete of a prefix on five peers, and how much they delay another client.

The binary is built from git, unless HENGE names it. If BASELINE names an older build, its `scan --values` takes turns with this one's,
on the same cluster.
"""

import argparse
import http.client
import json
import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from peers import (
    ENVIRONMENT,
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
)

DOCUMENT_BYTES = 200
SMALL_PREFIX_KEYS = 1_000
NEWEST_REQUESTS = 300
PROBE_SECONDS = 8
# The slash makes a delete check whether `acme` is an S3 bucket.
LARGE, SMALL = "acme/", "tiny/"


def load(cluster: Cluster, prefix: str, count: int) -> None:
    path = cluster.directory / "documents.jsonl"
    with path.open("w") as file:
        for number in range(count):
            document = {"id": f"{number:08}", "status": "open" if number % 1000 == 0 else "done", "total": number % 500, "note": ""}
            document["note"] = "x" * (DOCUMENT_BYTES - len(json.dumps(document, separators=(",", ":"))))
            print(json.dumps(document), file=file)
    cluster.run("load", str(path), "--key", "id", "--key-prefix", prefix)
    path.unlink()


def scan(cluster: Cluster, program: Path, flags: Sequence[str], expected: int) -> None:
    command = [str(program), "--peer", cluster.addresses(), "scan", LARGE, *flags]
    output = subprocess.run(command, stdout=subprocess.PIPE, env=ENVIRONMENT, check=True).stdout
    require(output.count(b"\n") == expected, f"scan {' '.join(flags)} did not list {expected} keys")


def scan_over_http(cluster: Cluster, expected: int) -> None:
    connection = http.client.HTTPConnection(cluster.http_addresses[0])
    url, count = f"/keys?prefix={LARGE}&values&limit=1000", 0
    while url:
        connection.request("GET", url)
        page = json.load(connection.getresponse())
        url = page["next"]
        count += len(page["entries"])
    require(count == expected, f"HTTP listed {count} keys")


def delete(cluster: Cluster, expected: int) -> None:
    (result,) = cluster.run("del", "--prefix", LARGE, "--yes")
    require(result["deleted"] == expected, f"the delete gave {result}")


def newest_ten_ms(cluster: Cluster) -> dict[str, float]:
    """The median time of a request under each prefix. They take turns."""
    connection = http.client.HTTPConnection(cluster.http_addresses[0])
    times: dict[str, list[float]] = {LARGE: [], SMALL: []}
    for _ in range(NEWEST_REQUESTS):
        for prefix, samples in times.items():
            started = time.perf_counter()
            connection.request("GET", f"/keys?prefix={prefix}&values&reverse&limit=10")
            page = json.load(connection.getresponse())
            samples.append(1000 * (time.perf_counter() - started))
            require(len(page["entries"]) == 10, f"the newest ten are {page}")
    return {prefix: statistics.median(samples) for prefix, samples in times.items()}


def probe_p99_ms(cluster: Cluster) -> str:
    """The p99 latencies of a client that sends 200 puts and gets a second."""
    flags = ["--route", "client", "-c", "1", "-P", "256", "-k", "1000", "--rate", "200", "--seconds", str(PROBE_SECONDS)]
    (result,) = cluster.run("bench", *flags)
    return f"{result['get']['p99_ms']:.1f} | {result['put']['p99_ms']:.1f}"


def measure(cluster: Cluster, name: str, keys: int, operation: Callable[[], None]) -> None:
    with ThreadPoolExecutor() as pool:
        probe = pool.submit(probe_p99_ms, cluster)
        started = time.perf_counter()
        operation()
        seconds = time.perf_counter() - started
        latencies = probe.result() if seconds > PROBE_SECONDS else "too short | too short"
    print(f"| {name} | {keys / seconds:,.0f} | {latencies} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--memory", default="256MiB")
    parser.add_argument("--rounds", type=int, default=1, help="of `scan --values`")
    options = parser.parse_args()
    keys: int = options.keys
    program = from_environment("HENGE") or build("--bin", "henge")
    baseline = from_environment("BASELINE")

    with temporary_cluster(program, ["--memory", options.memory], frontends=["http"]) as cluster:
        cluster.form(5)
        load(cluster, LARGE, keys)
        load(cluster, SMALL, SMALL_PREFIX_KEYS)

        print("| Operation | Keys per second | Other client's get, p99 in ms | Its put |\n|---|---|---|---|")
        print(f"| None | | {probe_p99_ms(cluster)} |", flush=True)
        for _ in range(options.rounds):
            measure(cluster, "`scan --values`", keys, lambda: scan(cluster, program, ["--values"], keys))
            if baseline:
                measure(cluster, "The baseline's", keys, lambda: scan(cluster, baseline, ["--values"], keys))
        measure(cluster, "`scan --where`", keys, lambda: scan(cluster, program, ["--where", 'status="open"'], -(-keys // 1000)))
        measure(cluster, "`GET /keys?values`", keys, lambda: scan_over_http(cluster, keys))
        newest = newest_ten_ms(cluster)
        measure(cluster, "`del --prefix`", keys, lambda: delete(cluster, keys))
        peak = max(peer.peak_memory() for peer in cluster.members)

        (puts,) = cluster.run("bench", "--mix", "put", "--value-size", str(DOCUMENT_BYTES))
        print(f"| `bench --mix put` | {puts['per_second']:,.0f} | | |")
        print(f"\nThe newest ten: {newest[LARGE]:.2f} ms of {keys:,} keys, {newest[SMALL]:.2f} ms of {SMALL_PREFIX_KEYS:,}")
        print(f"The largest peer before the puts: {peak / 2**20:.0f} MiB")


if __name__ == "__main__":
    main()
