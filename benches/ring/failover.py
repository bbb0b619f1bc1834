#!/usr/bin/env python3
"""Measures the longest pause of a job queue behind docs/deploy/haproxy.cfg when its peer fails, and counts the lost jobs.

Needs Linux with user namespaces, HAProxy, iproute2 and Python 3.11+. It drops packets only in a network namespace of its own.
The binary is built unless HENGE names it. Exits with 1 if a target is missed.
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from disturbances import (
    blackholes,
    dropping,
    links_between,
    local_ports,
    pid_of,
    prepare_network,
)
from haproxy import FRONTENDS, get, haproxy
from job_queue import JobQueue
from peers import Peer, build, from_environment, require, temporary_cluster

# A fault lasts this long, and then until the clients make progress.
FAULT_S = 7
# A job that a failed peer had popped returns after about 10 s.
RETURN_S = 20


@contextmanager
def stopped(victim: Peer, _: list[Peer]) -> Iterator[None]:
    victim.stop()
    yield


@contextmanager
def killed(victim: Peer, _: list[Peer]) -> Iterator[None]:
    victim.kill()
    yield


@contextmanager
def frozen(victim: Peer, _: list[Peer]) -> Iterator[None]:
    os.kill(pid_of(victim), signal.SIGSTOP)
    yield


@contextmanager
def vanished(victim: Peer, others: list[Peer]) -> Iterator[None]:
    """Not even the victim's kernel answers."""
    addresses = [victim.address, *map(victim.frontend, FRONTENDS.values())]
    # A rule for the other direction would fail a new connection at once, instead of letting it time out.
    replies = [f"sport {address.rpartition(':')[2]}" for address in addresses]
    with blackholes(replies), dropping(local_ports(victim)), frozen(victim, others):
        yield


@contextmanager
def cut_off(victim: Peer, others: list[Peer]) -> Iterator[None]:
    """The victim loses the other peers, but HAProxy still reaches it."""
    with dropping(links_between(victim, others)):
        yield
        require(get(victim.frontend("http"), "/readyz")[0] == 503, "the cut did not last: the peer has made new links")


# Each with the limit on its pause, in seconds.
FAULTS = {"stopped": (stopped, 5), "killed": (killed, 2), "frozen": (frozen, 5), "vanished": (vanished, 5), "cut-off": (cut_off, 5)}


def count_lost(queue: JobQueue) -> int:
    jobs = list(queue.acknowledged)
    deadline = time.monotonic() + RETURN_S
    while queue.missing(jobs) and time.monotonic() < deadline:
        time.sleep(0.1)
    return len(queue.missing(jobs))


def measure(program: Path, name: str) -> bool:
    """Prints the row of one fault, and returns whether it meets its targets."""
    fault, limit_s = FAULTS[name]
    with temporary_cluster(program, frontends=list(FRONTENDS.values())) as cluster:
        cluster.form(3)
        with haproxy(cluster) as proxy, JobQueue(proxy.ports["serial"]) as queue:
            connected = proxy.connected_peers("serial")
            [victim] = [peer for peer in cluster.members if peer.name in connected]
            with fault(victim, [peer for peer in cluster.members if peer is not victim]):
                time.sleep(FAULT_S)
                queue.wait_for_progress()
                lost = count_lost(queue)

    pause_s = queue.longest_pause()
    print(f"| {name} | {pause_s:.2f} s | {limit_s} s | {len(queue.acknowledged)} | {lost} |", flush=True)
    return pause_s < limit_s and lost == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=FAULTS, help="measure this fault; repeatable")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()

    program = from_environment("HENGE") or build("--bin", "henge")
    if not options.in_namespace:
        command = ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv, "--in-namespace"]
        os.execvpe(command[0], command, {**os.environ, "HENGE": str(program), "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"})
    prepare_network()

    print("| Fault | Longest pause | Limit | Acknowledged jobs | Lost |\n|---|---|---|---|---|")
    missed = [name for name in options.only or FAULTS if not measure(program, name)]
    require(not missed, f"missed the targets of: {', '.join(missed)}")


if __name__ == "__main__":
    main()
