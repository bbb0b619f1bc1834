#!/usr/bin/env python3
"""Measures Redis clients at one of three peers, while the proposer of the serial journal has a slow disk or stutters.

Needs Linux, a C compiler and Python 3.11+. The binary is built unless HENGE names it, which may be an earlier release.
"""

import argparse
import itertools
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

import peers
from disturbances import pid_of, stuttering
from haproxy import get
from peers import Cluster, Peer, build, from_environment, temporary_cluster
from redis_load import VALUE, Client

# The clients run for this long before each measurement, which gives a slow peer the time to step back.
GRACE_S = 3
MEASURED_S = 5
PAUSE_S = 0.005
# A command that takes longer counts as lost time.
PROMPT_S = 0.03

SLOW_SYNC = """
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    char path[4096];
    snprintf(path, sizeof path, "%s/slow-%d", DIRECTORY, getpid());
    if (access(path, F_OK) == 0) usleep(100000);
    return syscall(SYS_fdatasync, file);
}
"""

# Each client's port and command, in which `#` is a new number.
LOADS = {
    "Serial SET": ("resp-serial", ["SET", "key:#", VALUE]),
    "Serial GET": ("resp-serial", ["GET", "key:0"]),
    "Sharded SET": ("resp", ["SET", "key:#", VALUE]),
    "Sharded SET NX": ("resp", ["SET", "lock:#", "holder", "NX"]),
}


@contextmanager
def slow_disk(peer: Peer) -> Iterator[None]:
    (peer.directory.parent / f"slow-{pid_of(peer)}").touch()
    yield


FAULTS: dict[str, Callable[[Peer], AbstractContextManager[object]]] = {
    "No fault": nullcontext,
    "Slow disk": slow_disk,
    "Stutter": stuttering,
}


def connect(peer: Peer, frontend: str) -> Client:
    return Client(int(peer.frontend(frontend).rpartition(":")[2]))


def form_with_slow_sync(cluster: Cluster) -> None:
    library = cluster.directory / "slow_sync.so"
    command = ["cc", "-shared", "-fPIC", f'-DDIRECTORY="{cluster.directory}"', "-xc", "-", "-o", str(library)]
    subprocess.run(command, input=SLOW_SYNC, text=True, check=True)
    peers.ENVIRONMENT["LD_PRELOAD"] = str(library)
    cluster.form(3)
    del peers.ENVIRONMENT["LD_PRELOAD"]


def proposed_batches(peer: Peer) -> int:
    _, metrics = get(peer.frontend("http"), "/metrics")
    return sum(map(int, re.findall(r"^henge_consensus_batches_total (\d+)", metrics, re.MULTILINE)))


def run_client(peer: Peer, name: str) -> str:
    """Returns the client's commands per second, and the share of its time that it has lost."""
    frontend, words = LOADS[name]
    client = connect(peer, frontend)
    start = time.monotonic() + GRACE_S
    commands = 0
    lost_s = 0.0
    for number in itertools.count():
        began = time.monotonic()
        client.call(*(word.replace("#", str(number)) for word in words))
        ended = time.monotonic()
        if ended > start + MEASURED_S:
            break

        commands += ended > start
        if ended - began > PROMPT_S:
            lost_s += max(0, ended - max(began, start))
        time.sleep(PAUSE_S)
    return f"{commands / MEASURED_S:.0f} ({lost_s / MEASURED_S:.0%})"


def measure(program: Path, fault: str) -> list[str]:
    with temporary_cluster(program, frontends=["http", "resp", "resp-serial"]) as cluster:
        form_with_slow_sync(cluster)
        writer = connect(cluster.members[0], "resp-serial")
        for _ in range(100):
            writer.call("SET", "key:0", VALUE)

        *_, other, proposer = sorted(cluster.members, key=proposed_batches)
        with FAULTS[fault](proposer), ThreadPoolExecutor(len(LOADS)) as pool:
            return list(pool.map(lambda name: run_client(other, name), LOADS))


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    program = from_environment("HENGE") or build("--bin", "henge")

    print(f"| | {' | '.join(LOADS)} |\n|{'---|' * (len(LOADS) + 1)}")
    for fault in FAULTS:
        print(f"| {fault} | {' | '.join(measure(program, fault))} |", flush=True)


if __name__ == "__main__":
    main()
