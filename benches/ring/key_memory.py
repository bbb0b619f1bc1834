#!/usr/bin/env python3
"""Measures the memory of a key with and without a TTL, and after deletes, as one peer counts it against --memory.

Keys have 40 bytes, like session ids. Needs redis-cli. The binary is built from git, unless HENGE names it.
"""

import argparse
import random
import subprocess
import time

from changed_ttl import encode
from peers import Cluster, build, from_environment, require, temporary_cluster

# A peer recounts its memory every second, and defragments in the background.
SETTLE_S = 4


def held_after(cluster: Cluster, command: str, keys: list[str]) -> int:
    """Sends a command for every key, and returns the bytes that the peer then holds."""
    port = cluster.members[0].frontend("resp").rpartition(":")[2]
    pipeline = "".join(encode(command.format(key)) for key in keys).encode()
    result = subprocess.run(["redis-cli", "-p", port, "--pipe"], input=pipeline, capture_output=True, check=False)
    require(result.returncode == 0, f"{command}: {result.stderr[:200]!r}")

    time.sleep(SETTLE_S)
    return int(cluster.statuses()[0]["memory_held_bytes"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    count = parser.parse_args().keys
    generator = random.Random(1)
    keys = [f"session:{generator.getrandbits(128):032x}" for _ in range(count)]

    program = from_environment("HENGE") or build("--bin", "henge")
    with temporary_cluster(program, ["--sync", "never"], frontends=["resp"]) as cluster:
        cluster.form(1)
        empty = held_after(cluster, "SET {} value", keys[:1])

        print("| After | Bytes per original key |\n|---|---|")
        for name, command, chosen in [
            ("SET", "SET {} value", keys),
            ("SET EX", "SET {} value EX 9000", keys),
            ("EXPIRE", "EXPIRE {} 9500", keys),
            ("DEL of half", "DEL {}", keys[::2]),
        ]:
            print(f"| {name} | {(held_after(cluster, command, chosen) - empty) / count:.0f} |")


if __name__ == "__main__":
    main()
