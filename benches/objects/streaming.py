"""Measures objects on three peers with --sync always and --memory 256MiB, using curl as the S3 client and random data.

  speed    upload and download, taking turns with two clusters of three Garage nodes, which also keep three replicas
  small    PUT and GET of 4 KiB objects from 64 clients, likewise
  memory   peak resident memory while one much larger object goes in as a multipart upload, and comes out
  latency  p99 of small requests, alone and during an upload at half speed
  scale    the time of a page of a listing, and of garbage collection, as a bucket grows (with the default --memory)

One Garage cluster syncs and is tuned for large files; the targets refer to it. The other has Garage's defaults, and does not sync.
Payloads are unsigned. Downloads follow their upload, so all stores may serve them from the page cache. Binaries are built, unless
HENGE and RING_LOAD name them; GARAGE overrides the garage on PATH. Data goes under TMPDIR, which should be a disk with 30 GiB free.
Exits with 1 if a target is missed.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

import s3
from garage import SYNCED_AND_TUNED, garage_cluster
from peers import Cluster, build, from_environment, require, temporary_cluster
from traffic import Traffic, p99_ms
from transfer import MIB, Endpoint, RandomFile

SYNCED_GARAGE = "synced Garage"
DEFAULT_GARAGE = "default Garage"
MEMBERS = 3
MEMORY_MIB = 256
SPEED_RATIO_MIN = 1.2
SMALL_RATIO_MIN = 1.5
PAGE_RATIO_MAX = 2
COLLECTION_S_MAX = 600
FEW_OBJECTS = 10_000
P99_RATIO_MAX = 3
SMALL_KEYS = 10_000
SMALL_VALUE_BYTES = 100
WARM_UP_S = 2
BASELINE_S = 10


def judge(is_met: bool, result: str) -> bool:
    print(f"{'met' if is_met else 'MISSED':<7}{result}", flush=True)
    return is_met


def ratio_text(speeds: dict[str, list[float]], other: str) -> str:
    """The ratio of the medians, and the range of the ratios of single runs."""
    by_run = [ours / theirs for ours, theirs in zip(speeds["henge"], speeds[other], strict=True)]
    return f"{median(speeds['henge']) / median(speeds[other]):.2f} ({min(by_run):.2f} to {max(by_run):.2f}) x {other}"


def compare_speeds(title: str, speeds: dict[str, list[float]], unit: str = "MiB/s", target: float = SPEED_RATIO_MIN) -> bool:
    figures = ", ".join(f"{store} {median(runs):.0f} {unit} ({min(runs):.0f} to {max(runs):.0f})" for store, runs in speeds.items())
    to_synced = median(speeds["henge"]) / median(speeds[SYNCED_GARAGE])
    ratios = f"{ratio_text(speeds, SYNCED_GARAGE)} (the target is {target} x), {ratio_text(speeds, DEFAULT_GARAGE)}"
    return judge(to_synced >= target, f"{title}: {figures}: {ratios}")


@contextmanager
def start_garages(cluster: Cluster, runs: int) -> Iterator[dict[str, Endpoint]]:
    program = str(from_environment("GARAGE") or "garage")
    require(shutil.which(program), "garage is not on PATH; install it (conda-forge: garage) or set GARAGE")
    print(f"{subprocess.check_output([program, '--version'], text=True).strip()}; medians of {runs} runs", flush=True)

    with (
        garage_cluster(program, MEMBERS, cluster.directory / "synced", cluster.ports, SYNCED_AND_TUNED) as synced,
        garage_cluster(program, MEMBERS, cluster.directory / "default", cluster.ports, settings="") as default,
    ):
        yield {SYNCED_GARAGE: synced, DEFAULT_GARAGE: default}


def speed(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    with start_garages(cluster, arguments.runs) as garages:
        stores = {"henge": henge, **garages}
        uploads: dict[str, list[float]] = {store: [] for store in stores}
        downloads: dict[str, list[float]] = {store: [] for store in stores}
        for run in range(arguments.runs):
            # Garage would not store the same blocks again.
            file = RandomFile(cluster.directory / f"run-{run}", arguments.mib)
            # The stores run in alternating order, which cancels a drift in the machine's speed.
            for store in sorted(stores, reverse=run % 2 == 1):
                os.sync()
                uploads[store].append(stores[store].upload(file))
                # Verifying first gives the slowest replica time to finish.
                stores[store].verify(file)
                downloads[store].append(stores[store].download(file))
            file.path.unlink()
    return compare_speeds(f"{arguments.mib} MiB up", uploads) & compare_speeds(f"{arguments.mib} MiB down", downloads)


def small(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    with start_garages(cluster, arguments.runs) as garages:
        stores = {"henge": henge, **garages}
        puts: dict[str, list[float]] = {store: [] for store in stores}
        gets: dict[str, list[float]] = {store: [] for store in stores}
        for run in range(arguments.runs):
            files = s3.small_files(cluster.directory / f"run-{run}", arguments.small_objects)
            for store in sorted(stores, reverse=run % 2 == 1):
                os.sync()
                puts[store].append(s3.put_distinct(stores[store], files, arguments.small_objects))
                gets[store].append(s3.get_distinct(stores[store], files, arguments.small_objects))
    results = [
        compare_speeds(f"4 KiB {name}", rates, "a second", SMALL_RATIO_MIN) for name, rates in [("PUT", puts), ("GET", gets)]
    ]
    return all(results)


def scale(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    file = cluster.directory / "object"
    file.write_bytes(os.urandom(arguments.object_bytes))
    s3.fill(henge, file, 1, FEW_OBJECTS)
    few_ms = s3.page_ms(henge, FEW_OBJECTS)
    s3.fill(henge, file, FEW_OBJECTS + 1, arguments.objects)
    many_ms = s3.page_ms(henge, arguments.objects)
    is_flat = judge(
        many_ms <= PAGE_RATIO_MAX * few_ms,
        f"a page takes {few_ms:.1f} ms with {FEW_OBJECTS} objects of {arguments.object_bytes} bytes and {many_ms:.1f} ms with "
        f"{arguments.objects}: {many_ms / few_ms:.2f} x; the limit is {PAGE_RATIO_MAX} x",
    )
    seconds = s3.collection_seconds(cluster, henge, RandomFile(cluster.directory / "garbage", 128))
    return (
        judge(seconds <= COLLECTION_S_MAX, f"garbage is collected after {seconds:.0f} s; the limit is {COLLECTION_S_MAX}") & is_flat
    )


def memory(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    part = RandomFile(cluster.directory / "part", s3.PART_MIB)
    file = part.repeated(arguments.large_mib // part.mib)
    upload = s3.upload_in_parts(henge, file.path.name, part, file.mib // part.mib)
    henge.verify(file)
    peaks = [peer.peak_memory() / MIB for peer in cluster.members]
    require(all(peaks), "a peer has exited")
    return judge(
        max(peaks) <= MEMORY_MIB,
        f"{file.mib} MiB up at {upload:.0f} MiB/s, and down: peak RSS {', '.join(f'{peak:.0f}' for peak in peaks)} MiB; "
        f"the budget is {MEMORY_MIB} MiB",
    )


def latency(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    generator = from_environment("RING_LOAD") or build("--example", "ring_load")
    records = cluster.directory / "records.jsonl"
    lines = (json.dumps({"key": f"key:{key}", "value": "x" * SMALL_VALUE_BYTES}) + "\n" for key in range(SMALL_KEYS))
    records.write_text("".join(lines))
    cluster.run("load", str(records))
    file = RandomFile(cluster.directory / "file", arguments.mib)
    os.sync()
    with Traffic(generator, cluster, SMALL_KEYS, SMALL_VALUE_BYTES, arguments.rate) as alone:
        time.sleep(WARM_UP_S)
        with alone.stage("measured"):
            time.sleep(BASELINE_S)
    full_speed = henge.upload(file)
    with Traffic(generator, cluster, SMALL_KEYS, SMALL_VALUE_BYTES, arguments.rate) as shared:
        time.sleep(WARM_UP_S)
        with shared.stage("measured"):
            reached = henge.upload(file, full_speed / 2)
    henge.verify(file)
    before, during = (p99_ms(traffic.during("measured")) for traffic in (alone, shared))
    failed = sum(window.failed for window in alone.windows + shared.windows)
    return judge(
        during <= P99_RATIO_MAX * before and not failed,
        f"p99 at {arguments.rate} requests/s: {before:.1f} ms alone, {during:.1f} ms during an upload at {reached:.0f} of "
        f"{full_speed:.0f} MiB/s, {failed} failed: {during / before:.2f} x; the limit is {P99_RATIO_MAX} x",
    )


PARTS = {"speed": speed, "small": small, "memory": memory, "latency": latency, "scale": scale}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="what to measure (default: all)")
    parser.add_argument("--mib", type=int, default=1024, help="object size for speed and latency (default: %(default)s)")
    parser.add_argument("--large-mib", type=int, default=5120, help="object size for memory (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=2, help="speed runs on each store (default: %(default)s)")
    parser.add_argument("--rate", type=int, default=2000, help="small requests per second, half puts (default: %(default)s)")
    parser.add_argument("--small-objects", type=int, default=10_000, help="objects per run of small (default: %(default)s)")
    parser.add_argument("--objects", type=int, default=1_000_000, help="objects for scale (default: %(default)s)")
    parser.add_argument("--object-bytes", type=int, default=100, help="their size; chunked above 65536 (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.objects <= FEW_OBJECTS or arguments.large_mib < s3.PART_MIB:
        parser.error(f"--objects must exceed {FEW_OBJECTS}, and --large-mib must be at least {s3.PART_MIB}")
    if min(arguments.mib, arguments.large_mib, arguments.runs, arguments.rate, arguments.small_objects) <= 0:
        parser.error("sizes, --runs and --rate must be positive")
    require(shutil.which("curl"), "curl is not on PATH")
    program = from_environment("HENGE") or build("--bin", "henge")

    results = []
    for part in arguments.parts:
        flags = ["--sync", "always", *([] if part == "scale" else ["--memory", f"{MEMORY_MIB}MiB"])]
        with temporary_cluster(program, flags, frontends=["s3"]) as cluster:
            cluster.form(MEMBERS)
            results.append(PARTS[part](cluster, s3.create_bucket(cluster), arguments))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
