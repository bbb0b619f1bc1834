#!/usr/bin/env python3
"""Writes new keys into a cache as fast as three peers take them, and shows whether eviction keeps up.

To reach the limit of the disk instead of memory, use large values and a small file system as TMPDIR. Needs redis-benchmark, which
stops at the first error. The binary is built from git, unless HENGE names it.
"""

import argparse
import subprocess
import time

from peers import build, from_environment, require, temporary_cluster

REPORT_INTERVAL_S = 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=120, help="the length of the load")
    parser.add_argument("--memory", default="256MiB", help="the budget of each peer")
    parser.add_argument("--value", type=int, default=100, help="bytes")
    options = parser.parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")

    with temporary_cluster(program, ["--memory", options.memory, "--evict", "cache:"], frontends=["resp"]) as cluster:
        cluster.form(3)
        port = cluster.members[0].frontend("resp").rpartition(":")[2]
        command = f"redis-benchmark -q -p {port} -c 50 -P 16 -r 2000000000 -n 2000000000"
        command += f" SET cache:__rand_int__ {'v' * options.value} EX 9000"

        print("| Seconds | Writes per second | Keys | Log, MiB | Peak memory, MiB |\n|---|---|---|---|---|")
        with subprocess.Popen(command.split(), stdout=subprocess.DEVNULL) as load:
            try:
                written = 0
                for second in range(REPORT_INTERVAL_S, options.seconds + 1, REPORT_INTERVAL_S):
                    time.sleep(REPORT_INTERVAL_S)
                    statuses = cluster.statuses()
                    new = sum(status["requests"]["puts"] for status in statuses) - written
                    written += new

                    peak = max(peer.peak_memory() for peer in cluster.members)
                    cells = [second, new // REPORT_INTERVAL_S, statuses[0]["keys"], statuses[0]["log_bytes"] >> 20, peak >> 20]
                    print(f"| {' | '.join(f'{cell:,}' for cell in cells)} |", flush=True)
                    require(load.poll() is None, "a write has failed")
            finally:
                load.terminate()


if __name__ == "__main__":
    main()
