"""Measures what the clients of healthy peers notice of a bad peer, a heavy client or a background job. Run it with isolation.sh.

Five peers with --sync always serve an open loop of Redis commands at two of them, while the events happen one after the other.
Prints the p99 of each command, the errors and the longest step of a healthy peer's core. $HENGE is the program to measure.
"""

import argparse
import json
import math
import re
import statistics
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from disturbances import EVENTS, Scene, prepare_network

# Installed by isolation.sh, not for the linters.
from matplotlib import rcParams  # type: ignore[import-not-found, unused-ignore]
from matplotlib.figure import Figure  # type: ignore[import-not-found, unused-ignore]
from peers import Cluster, from_environment, require, temporary_cluster, wait_until
from redis_load import COMMANDS, VALUE, Client, Sample

# The pause before each event, in which the cluster recovers from the last.
SETTLE_S = 3
# The plot's percentiles are over this many seconds.
WINDOW_S = 2


@dataclass
class Stage:
    """One event of one run."""

    start: float
    end: float
    # The upper bound of the highest bucket of `henge_step_seconds` that a healthy peer has used.
    longest_step_ms: float
    samples: list[Sample]


def percentile(samples: list[Sample], share: float) -> float:
    latencies = sorted(sample.latency_ms for sample in samples)
    return latencies[math.ceil(share * len(latencies)) - 1] if latencies else math.nan


def step_counts(cluster: Cluster) -> dict[str, Counter[float]]:
    """For each peer but the victim, whose steps include its faults, the number of its steps above each bucket bound."""
    counts = {}
    for address in cluster.http_addresses[:4]:
        with suppress(OSError), urllib.request.urlopen(f"http://{address}/metrics") as response:
            buckets = re.findall(r'henge_step_seconds_bucket\{le="([^"]+)"\} (\d+)', response.read().decode())
            counts[address] = Counter({float(bound): int(buckets[-1][1]) - int(count) for bound, count in buckets})
    return counts


def longest_step_ms(before: dict[str, Counter[float]], after: dict[str, Counter[float]]) -> float:
    grown = [(counts, counts - before.get(address, Counter())) for address, counts in after.items() if counts]
    return max((min(bound for bound in counts if not more[bound]) for counts, more in grown), default=math.nan) * 1000


def form(cluster: Cluster, keys: int) -> list[int]:
    """Starts and fills the cluster, and returns its RESP ports."""
    ports = [next(cluster.ports) for _ in range(5)]
    cluster.form_from([cluster.start_peer("--resp", f"127.0.0.1:{port}") for port in ports])
    client = Client(ports[0])
    for first in range(0, keys, 1000):
        client.pipeline([("SET", f"key:{number}", VALUE) for number in range(first, min(keys, first + 1000))])
    return ports


def measure(program: Path, arguments: argparse.Namespace) -> dict[str, Stage]:
    stages = {}
    with temporary_cluster(program, ["--sync", "always"], frontends=["http"]) as cluster:
        scene = Scene(cluster, form(cluster, arguments.keys), arguments.seconds)
        generator = [Path(__file__).with_name("redis_load.py"), arguments.rate, arguments.keys, *scene.resp_ports[:2]]
        with subprocess.Popen([sys.executable, *map(str, generator)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as load:
            for name in (name for name in EVENTS if name == "quiet" or re.search(arguments.events, name)):
                wait_until("a healthy cluster", cluster.is_healthy)
                for run in EVENTS[name][0](scene):
                    time.sleep(SETTLE_S)
                    before, start = step_counts(cluster), time.monotonic()
                    run()
                    time.sleep(max(0, start + arguments.seconds - time.monotonic()))
                    stages[name] = Stage(start, time.monotonic(), longest_step_ms(before, step_counts(cluster)), [])
            output = load.communicate()[0]
        require(load.returncode == 0, "the load generator failed")
    samples = [Sample(*fields) for fields in json.loads(output)]
    for stage in stages.values():
        stage.samples = [sample for sample in samples if stage.start <= sample.due < stage.end]
    return stages


def report(runs: list[dict[str, Stage]]) -> None:
    """Errors and the slowest SET NX are those of all runs, and the other figures are medians."""

    def p99(name: str, command: str) -> float:
        return statistics.median(percentile([it for it in run[name].samples if it.command == command], 0.99) for run in runs)

    print(f"| p99, ms | {' | '.join(COMMANDS)} | Worst ratio | Limit | Errors | Slowest SET NX, ms | Longest step, ms | Seconds |")
    print("|---" * (len(COMMANDS) + 7) + "|")
    for name in runs[0]:
        stages = [run[name] for run in runs]
        ratio = max(p99(name, command) / p99("quiet", command) for command in COMMANDS)
        errors = sum(sample.is_error for stage in stages for sample in stage.samples)
        step_ms = statistics.median_high(stage.longest_step_ms for stage in stages)
        seconds = statistics.median(stage.end - stage.start for stage in stages)
        cells = [*(f"{p99(name, command):.1f}" for command in COMMANDS), f"{ratio:.1f}", EVENTS[name][1], errors]
        slowest_ms = max(it.latency_ms for stage in stages for it in stage.samples if it.command == "SET NX")
        cells += [f"{slowest_ms:.0f}", f"≤ {step_ms:g}"]
        print(f"| {name} | {' | '.join(map(str, cells))} | {seconds:.0f} |", flush=True)


def plot(runs: list[dict[str, Stage]], output: Path) -> None:
    """Draws the events side by side, without the pauses between them. Each point is the median of the runs."""
    rcParams["svg.fonttype"] = "none"
    figure = Figure(figsize=(10, 3.4), layout="constrained")
    axes, offset = figure.subplots(), 0
    for index, name in enumerate(runs[0]):
        stages = [run[name] for run in runs]
        length = int(min(stage.end - stage.start for stage in stages))
        starts = range(length - WINDOW_S + 1)
        windows = [[[it for it in stage.samples if 0 <= it.due - stage.start - at < WINDOW_S] for stage in stages] for at in starts]
        for share, label, color in ((0.999, "p99.9", "tab:orange"), (0.99, "p99", "tab:blue")):
            points = [statistics.median(percentile(samples, share) for samples in window) for window in windows]
            axes.plot([offset + at + WINDOW_S / 2 for at in starts], points, color=color, label=None if index else label)
        axes.axvspan(offset, offset + length, color="gray", alpha=0.12 * (index % 2), linewidth=0)
        axes.text(offset + length / 2, 1.02, "\n".join(name.rsplit(" ", 1)), ha="center", transform=axes.get_xaxis_transform())
        offset += length
    axes.set(xlabel="seconds", ylabel="latency at healthy peers (ms)", yscale="log", xlim=(0, offset), ylim=(1, 1000))
    axes.yaxis.set_major_formatter("{x:g}")
    axes.grid(axis="y", alpha=0.3)
    axes.legend(loc="upper left")
    figure.savefig(output)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=3, help="each with a new cluster (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=170_000, help="default: %(default)s")
    parser.add_argument("--rate", type=int, default=800, help="commands per second (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=12, help="the least duration of each event (default: %(default)s)")
    parser.add_argument("--events", default="", help=f"a regular expression that selects from: {', '.join(EVENTS)}")
    parser.add_argument("--plot", type=Path, default=Path("isolation.svg"), help="default: %(default)s")
    arguments, program = parser.parse_args(), from_environment("HENGE")
    if not program:
        sys.exit("run this with isolation.sh")
    prepare_network()
    runs = [measure(program, arguments) for _ in range(arguments.runs)]
    report(runs)
    plot(runs, arguments.plot)


if __name__ == "__main__":
    main()
