#!/usr/bin/env python3
"""Measures GET and SET on strings whose TTL has been changed, beside the older build that BASELINE names.

Each step sends one command for every key to one of three peers, in one pipeline. The builds take turns. Needs redis-cli. The
binary is built from git, unless HENGE names it.
"""

import argparse
import os
import statistics
import subprocess
import time
from pathlib import Path

from peers import build, from_environment, require, temporary_cluster

SET = f"SET {{}} {'v' * 100} EX 9000"
STEPS = {
    "SET EX of a new key": SET,
    "SET EX": SET,
    "GET": "GET {}",
    "EXPIRE": "EXPIRE {} 9500",
    "GET after EXPIRE": "GET {}",
    "SET EX after EXPIRE": SET,
}


def encode(command: str) -> str:
    arguments = command.split()
    return f"*{len(arguments)}\r\n" + "".join(f"${len(text)}\r\n{text}\r\n" for text in arguments)


def measure(program: Path, keys: int) -> dict[str, float]:
    """Returns the commands per second of each step."""
    rates = {}
    with temporary_cluster(program, [], frontends=["resp"]) as cluster:
        cluster.form(3)
        port = cluster.members[0].frontend("resp").rpartition(":")[2]
        for name, command in STEPS.items():
            pipeline = "".join(encode(command.format(f"key:{number}")) for number in range(keys)).encode()
            started = time.perf_counter()
            result = subprocess.run(["redis-cli", "-p", port, "--pipe"], input=pipeline, capture_output=True, check=False)
            rates[name] = keys / (time.perf_counter() - started)
            require(result.returncode == 0, f"{name}: {result.stderr[:200]!r}")
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    require("BASELINE" in os.environ, "set BASELINE to the path of an older build")
    programs = [from_environment("HENGE") or build("--bin", "henge"), Path(os.environ["BASELINE"])]

    rounds = [[measure(program, options.keys) for program in programs] for _ in range(options.rounds)]
    print("| Medians | Commands per second | Ratio to the baseline |\n|---|---|---|")
    for name in STEPS:
        rate = statistics.median(new[name] for new, _ in rounds)
        ratio = statistics.median(new[name] / old[name] for new, old in rounds)
        print(f"| {name} | {rate:,.0f} | {ratio:.2f} |")


if __name__ == "__main__":
    main()
