"""Measures large objects on three peers with --sync always and --memory 256MiB, using curl and random data.

  speed    upload and download, taking turns with three Garage nodes that also keep three replicas and sync
  memory   peak resident memory while one much larger object goes in and out
  latency  p99 of small requests, alone and during an upload at half speed

Garage gets one PUT with an unsigned payload, and is tuned for large files. Downloads follow their upload, so both stores may serve
them from the page cache. Binaries are built, unless HENGE and RING_LOAD name them; GARAGE overrides the garage on PATH. Data goes
under TMPDIR, which should be a disk with 25 GiB free. Exits with 1 if a target is missed.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from statistics import median

from garage import garage_cluster
from peers import Cluster, build, from_environment, require, temporary_cluster
from traffic import Traffic, p99_ms
from transfer import MIB, Endpoint, RandomFile

MEMBERS = 3
MEMORY_MIB = 256
SPEED_RATIO_MIN = 1.2
P99_RATIO_MAX = 3
SMALL_KEYS = 10_000
SMALL_VALUE_BYTES = 100
WARM_UP_S = 2
BASELINE_S = 10


def judge(is_met: bool, result: str) -> bool:
    print(f"{'met' if is_met else 'MISSED':<7}{result}", flush=True)
    return is_met


def compare_speeds(title: str, speeds: dict[str, list[float]]) -> bool:
    figures = ", ".join(f"{store} {median(runs):.0f} MiB/s ({min(runs):.0f} to {max(runs):.0f})" for store, runs in speeds.items())
    ratio = median(speeds["henge"]) / median(speeds["Garage"])
    return judge(ratio >= SPEED_RATIO_MIN, f"{title}: {figures}: {ratio:.2f} x; the target is {SPEED_RATIO_MIN} x")


def speed(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    program = str(from_environment("GARAGE") or "garage")
    require(shutil.which(program), "garage is not on PATH; install it (conda-forge: garage) or set GARAGE")
    print(f"{subprocess.check_output([program, '--version'], text=True).strip()}; medians of {arguments.runs} runs", flush=True)
    with garage_cluster(program, MEMBERS, cluster.directory, cluster.ports) as garage:
        stores = {"henge": henge, "Garage": garage}
        uploads: dict[str, list[float]] = {store: [] for store in stores}
        downloads: dict[str, list[float]] = {store: [] for store in stores}
        for run in range(arguments.runs):
            # Garage would not store the same blocks again.
            file = RandomFile(cluster.directory / f"run-{run}", arguments.mib)
            # The stores also take turns at going first, which cancels a drift in the machine's speed.
            for store in sorted(stores, reverse=run % 2 == 1):
                os.sync()
                uploads[store].append(stores[store].upload(file))
                # Verifying first gives the slowest replica time to finish.
                stores[store].verify(file)
                downloads[store].append(stores[store].download(file))
            file.path.unlink()
    return compare_speeds(f"{arguments.mib} MiB up", uploads) & compare_speeds(f"{arguments.mib} MiB down", downloads)


def memory(cluster: Cluster, henge: Endpoint, arguments: argparse.Namespace) -> bool:
    file = RandomFile(cluster.directory / "large", arguments.large_mib)
    upload = henge.upload(file)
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


PARTS = {"speed": speed, "memory": memory, "latency": latency}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="what to measure (default: all)")
    parser.add_argument("--mib", type=int, default=1024, help="object size for speed and latency (default: %(default)s)")
    parser.add_argument("--large-mib", type=int, default=5120, help="object size for memory (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=2, help="speed runs on each store (default: %(default)s)")
    parser.add_argument("--rate", type=int, default=2000, help="small requests per second, half puts (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.mib, arguments.large_mib, arguments.runs, arguments.rate) <= 0:
        parser.error("sizes, --runs and --rate must be positive")
    require(shutil.which("curl"), "curl is not on PATH")
    program = from_environment("HENGE") or build("--bin", "henge")

    results = []
    for part in arguments.parts:
        with temporary_cluster(program, ["--sync", "always", "--memory", f"{MEMORY_MIB}MiB"], serves_http=True) as cluster:
            cluster.form(MEMBERS)
            results.append(PARTS[part](cluster, Endpoint(f"http://{cluster.http_addresses[0]}/kv"), arguments))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
