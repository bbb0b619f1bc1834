"""Measures a cluster that grows from 3 to 9 peers and shrinks to 4: first idle, then under open-loop load.

All peers share this machine, so capacity depends on their number. The load is half of the lowest of the three capacities, and a
change's p99 is judged against the steady p99 at 9 peers, since 9 run during both changes. Binaries are built, unless HENGE and
RING_LOAD name them. Exits with 1 if a target is missed.
"""

import argparse
import json
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from peers import (
    ROOT,
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)
from plot import plot
from traffic import Traffic, p99_ms, throughput

START, PEAK, END = 3, 9, 4
REPLICAS = 3
VALUE_BYTES = 100
WARM_UP_S = 2
POLL_INTERVAL_S = 0.2
MIB = 1 << 20
P99_RATIO_MAX = 3
MOVED_RATIO_MAX = 1.3


@dataclass
class Transfer:
    name: str
    seconds: float
    # Key copies that peers fetched from each other.
    moved: int
    # The fewest copies that turn one evenly balanced layout into the other.
    minimum: float


class Benchmark:
    def __init__(self, arguments: argparse.Namespace, generator: Path) -> None:
        self.keys: int = arguments.keys
        self.steady_s: int = arguments.seconds
        self.generator = generator
        self.capacity: dict[int, float] = {}
        self.peak_memory = 0
        self.has_missed = False

    def judge(self, is_met: bool, result: str) -> None:
        self.has_missed |= not is_met
        print(f"{'met' if is_met else 'MISSED':<7}{result}", flush=True)

    def fill(self, cluster: Cluster) -> float:
        """Forms and loads the cluster, and returns the duration of `henge load`."""
        cluster.form(START)
        records = cluster.directory / "records.jsonl"
        with records.open("w") as file:
            file.writelines(json.dumps({"key": f"key:{key}", "value": "x" * VALUE_BYTES}) + "\n" for key in range(self.keys))
        seconds = float(cluster.run("load", str(records))[-1]["seconds"])
        note(f"henge load: {self.keys:,} keys in {seconds:.1f} s")
        self.wait_for_copies(cluster)
        return seconds

    def wait_for_copies(self, cluster: Cluster) -> None:
        copies = REPLICAS * self.keys
        wait_until(f"exactly {copies:,} copies", lambda: sum(status["keys"] for status in cluster.statuses()) == copies)

    def sample_memory(self, cluster: Cluster) -> None:
        self.peak_memory = max(self.peak_memory, *(peer.peak_memory() for peer in cluster.started))

    def measure_capacity(self, cluster: Cluster) -> None:
        size = len(cluster.members)
        with Traffic(self.generator, cluster, self.keys, VALUE_BYTES) as traffic:
            time.sleep(WARM_UP_S)
            with traffic.stage("capacity"):
                time.sleep(self.steady_s / 2)
        self.capacity[size] = throughput(traffic.during("capacity"))
        self.sample_memory(cluster)
        note(f"capacity of {size} peers: {self.capacity[size]:,.0f} requests/s")

    def resize(self, cluster: Cluster, size: int) -> Transfer:
        before = len(cluster.members)
        change, peers = (
            (cluster.join, cluster.start_peers(size - before)) if size > before else (cluster.leave, cluster.members[size:])
        )

        def timed_change() -> float:
            start = time.monotonic()
            change(peers)
            return time.monotonic() - start

        # A counter disappears when its two peers no longer share a partition, so it has to be sampled during the change.
        counters, moved, is_done = dict(fetched_keys(cluster)), 0, False
        with ThreadPoolExecutor(1) as pool:
            task = pool.submit(timed_change)
            while not is_done:
                is_done = bool(wait([task], POLL_INTERVAL_S).done)
                self.sample_memory(cluster)
                for pair, count in fetched_keys(cluster):
                    moved += max(0, count - counters.get(pair, 0))
                    counters[pair] = count
        minimum = REPLICAS * self.keys * abs(size - before) / max(size, before)
        transfer = Transfer(f"{before} to {size}", task.result(), moved, minimum)
        require(moved > 0, "the peers report no fetched keys")
        result = f"{transfer.name}: moved {moved:,} copies in {transfer.seconds:.1f} s, {moved / minimum:.2f} x the minimum"
        self.judge(moved <= MOVED_RATIO_MAX * minimum, result)
        return transfer

    def run_idle(self, cluster: Cluster) -> None:
        load_rate = REPLICAS * self.keys / self.fill(cluster)
        founders = cluster.members
        disk_before = sum(peer.disk_bytes() for peer in founders)
        for size in (PEAK, END):
            transfer = self.resize(cluster, size)
            rate = transfer.minimum / transfer.seconds
            self.judge(rate >= load_rate, f"{transfer.name}: {rate:,.0f} necessary copies/s; henge load wrote {load_rate:,.0f}")
            self.wait_for_copies(cluster)
            if size == PEAK:
                time.sleep(self.steady_s)
                disk = sum(peer.disk_bytes() for peer in founders)
                result = f"disk of the first {START} peers: {disk_before / MIB:.0f} MiB before, {disk / MIB:.0f} MiB {self.steady_s} s after"
                self.judge(disk < disk_before, result)
            self.measure_capacity(cluster)

    def run_loaded(self, cluster: Cluster, output: Path) -> None:
        self.fill(cluster)
        self.measure_capacity(cluster)
        rate = round(min(self.capacity.values()) / 2)
        note(f"open loop at {rate:,} requests/s, half of the lowest capacity")
        with Traffic(self.generator, cluster, self.keys, VALUE_BYTES, rate) as traffic:
            time.sleep(self.steady_s / 2)
            for size in (START, PEAK, END):
                if size != START:
                    with traffic.stage(f"{len(cluster.members)} to {size}"):
                        self.resize(cluster, size)
                    # Former owners drop and compact their copies after the change has ended.
                    with traffic.stage(f"cleanup at {size}"):
                        time.sleep(self.steady_s / 2)
                # A window shared with the cleanup would inflate the steady value.
                time.sleep(WARM_UP_S)
                with traffic.stage(f"{size} peers"):
                    time.sleep(self.steady_s)
        changes = [f"{START} to {PEAK}", f"{PEAK} to {END}"]
        self.judge_traffic(traffic, [*changes, f"cleanup at {PEAK}", f"cleanup at {END}"])
        plot(traffic, changes, f"{self.keys:,} keys, {rate:,} requests/s offered, half of them writes", output)
        self.sample_memory(cluster)
        self.wait_for_copies(cluster)

    def judge_traffic(self, traffic: Traffic, changes: list[str]) -> None:
        steady = p99_ms(traffic.during(f"{PEAK} peers"))
        for name in traffic.stages:
            windows = traffic.during(name)
            p99, worst = p99_ms(windows), max(p99_ms([window]) for window in windows)
            result = f"{name}: {throughput(windows):,.0f} requests/s, p99 {p99:.1f} ms (worst second {worst:.1f} ms)"
            if name in changes:
                self.judge(p99 <= P99_RATIO_MAX * steady, f"{result}, {p99 / steady:.1f} x steady at {PEAK} peers")
            else:
                note(result)
        failed = sum(window.failed for window in traffic.windows)
        self.judge(failed == 0, f"{failed:,} of {sum(window.latency_us.total() for window in traffic.windows):,} requests failed")
        for window in [window for window in traffic.windows if window.failed][:10]:
            note(f"at {window.end:.0f} s, {window.failed:,} failed: {window.error}")


def fetched_keys(cluster: Cluster) -> Iterator[tuple[tuple[str, str], int]]:
    for status in cluster.statuses():
        for partner in status["exchanges"]:
            if partner["name"]:
                yield (status["name"], partner["name"]), partner["keys"]


def note(text: str) -> None:
    print(f"{'':<7}{text}", flush=True)


def positive(text: str) -> int:
    if int(text) <= 0:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--keys", type=positive, default=1_000_000, help=f"keys, with values of {VALUE_BYTES} bytes")
    parser.add_argument("--seconds", type=positive, default=20, help="length of each steady stage")
    parser.add_argument("--memory", type=positive, default=384, help="memory limit of each peer, in MiB")
    parser.add_argument("--sync", default="always", help="sync mode of the peers")
    parser.add_argument("--plot", type=Path, default=ROOT / "target/resize.svg", help="where to write the plot")
    arguments = parser.parse_args()
    arguments.plot.parent.mkdir(parents=True, exist_ok=True)
    program = from_environment("HENGE") or build("--bin", "henge")
    benchmark = Benchmark(arguments, from_environment("RING_LOAD") or build("--example", "ring_load"))
    flags = ["--sync", arguments.sync, "--memory", f"{arguments.memory}MiB"]
    print(f"Idle, with {' '.join(flags)}")
    with temporary_cluster(program, flags) as cluster:
        benchmark.run_idle(cluster)
    print("Under load")
    with temporary_cluster(program, flags) as cluster:
        benchmark.run_loaded(cluster, arguments.plot)
    peak = benchmark.peak_memory / MIB
    benchmark.judge(peak <= arguments.memory, f"peak resident memory of any peer: {peak:.0f} of {arguments.memory} MiB")
    print(f"Plot: {arguments.plot}")
    sys.exit(int(benchmark.has_missed))


if __name__ == "__main__":
    main()
