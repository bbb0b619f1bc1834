#!/usr/bin/env python3
"""Writes keys with a TTL of one second as fast as three peers take them, and shows whether reclaiming keeps up.

A peer should hold only the keys of the last 91 seconds. The lag is how much older its oldest key is, if they go in order. Needs
redis-benchmark. The binary is built from git, unless HENGE names it.
"""

import argparse
import subprocess
import time

from peers import Cluster, build, from_environment, require, temporary_cluster

RETENTION_S = 91
LAG_S_MAX = 30
REPORT_INTERVAL_S = 30


def watch(cluster: Cluster, seconds: int) -> float:
    """Prints a table, and returns the largest lag in seconds."""
    started = time.monotonic()
    written = [(0.0, 0)]
    worst = 0.0
    report_at = REPORT_INTERVAL_S

    print("| Seconds | Writes per second | Keys at the fullest peer | Lag, s |\n|---|---|---|---|")
    while written[-1][0] < seconds:
        time.sleep(1)
        statuses = cluster.statuses()
        now = time.monotonic() - started
        total = sum(status["requests"]["puts"] for status in statuses)
        held = max(status["keys"] for status in statuses)
        written.append((now, total))

        oldest = next(at for at, count in written if count >= total - held)
        lag = max(0.0, now - oldest - RETENTION_S)
        worst = max(worst, lag)
        if now >= report_at:
            print(f"| {now:.0f} | {total / now:,.0f} | {held:,} | {lag:.0f} |", flush=True)
            report_at += REPORT_INTERVAL_S
    return worst


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=600, help="the length of the load")
    parser.add_argument("--memory", default="6GiB", help="the budget of each peer")
    options = parser.parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")

    with temporary_cluster(program, ["--memory", options.memory], frontends=["resp"]) as cluster:
        cluster.form(3)
        port = cluster.members[0].frontend("resp").rpartition(":")[2]
        command = f"redis-benchmark -q -p {port} -c 50 -P 16 -r 2000000000 -n 2000000000 SET key:__rand_int__ {'v' * 100} EX 1"
        with subprocess.Popen(command.split(), stdout=subprocess.DEVNULL) as load:
            try:
                lag = watch(cluster, options.seconds)
                require(load.poll() is None, "the load has stopped")
            finally:
                load.terminate()

    print(f"largest lag: {lag:.0f} s")
    require(lag <= LAG_S_MAX, "reclaiming does not keep up")


if __name__ == "__main__":
    main()
