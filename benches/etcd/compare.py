"""Measures compare-and-swap on three henge peers and three etcd members, which take turns on this machine.

Both sync every write. One generator drives both, with its clients spread over the members, and verifies the final values. It
reaches henge over HTTP/1.1 with a connection per client, and etcd over gRPC with a connection per member. Binaries are built,
unless HENGE and SWAP_LOAD name them; ETCD overrides the etcd on PATH. Data goes under TMPDIR, which should be a disk. Exits with 1
if a target is missed.
"""

import argparse
import json
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from members import etcd_cluster
from peers import (
    TIMEOUT_S,
    build,
    from_environment,
    load_generator,
    require,
    temporary_cluster,
)

MEMBERS = 3
WARM_UP_S = 1.0


@dataclass
class Workload:
    title: str
    flags: list[str]
    ratio_min: float


WORKLOADS = [
    Workload("64 clients on distinct keys, one request per attempt", ["--clients=64", "--keys=64"], 2),
    Workload("16 clients on one key, one request per attempt", ["--clients=16", "--keys=1"], 1),
    Workload("16 clients on one key, a linearizable read before each attempt", ["--clients=16", "--keys=1", "--read-first"], 1),
]


@dataclass
class Sample:
    """The generator's output. Latencies are those of attempts."""

    seconds: float
    swapped: int
    conflicts: int
    unknown: int
    refused: int
    p50_ms: float
    p99_ms: float


def measure(generator: Path, store: str, addresses: list[str], workload: Workload, seconds: float) -> Sample:
    command = [str(generator), store, *addresses, *workload.flags, f"--seconds={seconds}"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds + TIMEOUT_S, check=False)
    require(result.returncode == 0, f"{store}, {workload.title}: {result.stderr}")
    return Sample(**json.loads(result.stdout))


def report(workload: Workload, samples: dict[str, list[Sample]]) -> bool:
    """Prints medians of rates and latencies, and totals of errors. Returns True if the target is met."""
    print(f"\n{workload.title}\n         swaps/s  (min to max)      conflicts/s  p50 ms  p99 ms  unknown  refused")
    rates = {store: [run.swapped / run.seconds for run in runs] for store, runs in samples.items()}
    for store, runs in samples.items():
        spread = f"({min(rates[store]):.0f} to {max(rates[store]):.0f})"
        print(
            f"  {store:<6}{median(rates[store]):8.0f}  {spread:<18}{median(run.conflicts / run.seconds for run in runs):11.0f}"
            f"{median(run.p50_ms for run in runs):8.1f}{median(run.p99_ms for run in runs):8.1f}"
            f"{sum(run.unknown for run in runs):9}{sum(run.refused for run in runs):9}"
        )
    require(median(rates["etcd"]) > 0, "etcd completed no swap")
    ratio = median(rates["henge"]) / median(rates["etcd"])
    by_run = [ours / max(theirs, 1) for ours, theirs in zip(rates["henge"], rates["etcd"], strict=True)]
    print(f"  the ratio of one run ranges from {min(by_run):.2f} to {max(by_run):.2f}")

    is_met = ratio >= workload.ratio_min and not any(run.unknown for run in samples["henge"])
    print(f"  {'met' if is_met else 'MISSED'}: {ratio:.2f} x etcd; target: {workload.ratio_min} x with no unknown", flush=True)
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3.5, help="length of each run")
    parser.add_argument("--runs", type=int, default=4, help="runs of each workload on each store")
    arguments = parser.parse_args()
    if not (0 < arguments.seconds <= TIMEOUT_S and arguments.runs > 0):
        parser.error(f"--runs and --seconds must be positive, and --seconds at most {TIMEOUT_S}")
    etcd = str(from_environment("ETCD") or "etcd")
    require(shutil.which(etcd), "etcd is not on PATH; install it (Debian: etcd-server) or set ETCD")
    program = from_environment("HENGE") or build("--bin", "henge")
    generator = load_generator("swap_load")
    version = subprocess.check_output([etcd, "--version"], text=True).splitlines()[0]
    print(f"{version}; medians of {arguments.runs} runs of {arguments.seconds} s", flush=True)

    results = []
    with (
        temporary_cluster(program, ["--sync", "always"], frontends=["http"]) as cluster,
        etcd_cluster(etcd, MEMBERS, cluster.directory, cluster.ports) as etcd_addresses,
    ):
        cluster.form(MEMBERS)
        stores = {"henge": cluster.http_addresses, "etcd": etcd_addresses}
        for store, addresses in stores.items():
            measure(generator, store, addresses, WORKLOADS[0], min(WARM_UP_S, arguments.seconds))
        for workload in WORKLOADS:
            samples: dict[str, list[Sample]] = {store: [] for store in stores}
            for run in range(arguments.runs):
                # The stores also take turns at going first, which cancels a drift in the machine's speed.
                for store in sorted(stores, reverse=run % 2 == 1):
                    samples[store].append(measure(generator, store, stores[store], workload, arguments.seconds))
            results.append(report(workload, samples))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
