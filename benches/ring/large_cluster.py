#!/usr/bin/env python3
"""Runs many real peers: they form a cluster, serve, lose a peer and take a new one. Measures idle traffic, scans and listings.

Traffic is all that crosses the loopback interface of a private network namespace, with headers and the client's share. Needs Linux
with user namespaces, iproute2 and curl. The binary is built from git, unless HENGE names it.
"""

import argparse
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from peers import (
    Cluster,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)
from redis_load import Client

KEYS = 30_000
FOLDERS = 100
IDLE_S = 20
# Links fall idle after 5 s, and the first round of anti-entropy is quick.
SETTLE_S = 15


def traffic() -> tuple[int, int]:
    """The bytes and packets so far."""
    [line] = [line for line in Path("/proc/net/dev").read_text().splitlines() if "lo:" in line]
    size, packets = line.partition(":")[2].split()[:2]
    return int(size), int(packets)


def cpu_seconds(cluster: Cluster) -> float:
    threads = [path for peer in cluster.members if peer.process for path in Path(f"/proc/{peer.process.pid}/task").iterdir()]
    return sum(int((path / "schedstat").read_text().split()[0]) for path in threads) / 1e9


@contextmanager
def measured(name: str, repeats: int = 1) -> Iterator[None]:
    before, _ = traffic()
    started = time.monotonic()
    yield
    milliseconds = (time.monotonic() - started) * 1000 / repeats
    print(f"| {name} | {(traffic()[0] - before) / repeats / 1000:,.0f} kB in {milliseconds:,.0f} ms |", flush=True)


def connect(cluster: Cluster, index: int) -> Client:
    return Client(int(cluster.members[index].frontend("resp").rpartition(":")[2]))


def measure_idle(cluster: Cluster) -> None:
    time.sleep(SETTLE_S)
    _, packets = traffic()
    cpu = cpu_seconds(cluster)
    time.sleep(IDLE_S)

    peer_seconds = IDLE_S * len(cluster.members)
    share = (cpu_seconds(cluster) - cpu) / peer_seconds
    print(f"| An idle peer | {(traffic()[1] - packets) / peer_seconds:.0f} packets/s, {share:.1%} of a core |", flush=True)


def measure_listings(cluster: Cluster) -> None:
    with measured("A scan, per 1,000 keys", KEYS // 1000):
        require(len(cluster.run("scan", "bench/")) == KEYS, "the scan is incomplete")

    [token] = cluster.run("token", "create", "bench", "--rights", "write", "--s3")
    curl = ["curl", "-sSf", "--aws-sigv4", "aws:amz:local:s3", "--user", f"bench:{token['secret_access_key']}"]
    curl += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    bucket = f"http://{cluster.s3_addresses[0]}/bench"
    subprocess.run([*curl, "--request", "PUT", bucket], check=True)

    time.sleep(SETTLE_S)
    with measured(f"A listing of {FOLDERS} folders"):
        listing = subprocess.check_output([*curl, f"{bucket}?delimiter=%2F&list-type=2"], text=True)
    require(listing.count("<CommonPrefixes>") == FOLDERS, "the listing is incomplete")


def write_until(client: Client, done: threading.Event) -> tuple[list[str], int]:
    """Returns the acknowledged keys, and the number of errors."""
    keys: list[str] = []
    errors = 0
    while not done.wait(0.01):
        try:
            client.call("SET", f"during:{len(keys)}", "v")
            keys.append(f"during:{len(keys)}")
        except RuntimeError:
            errors += 1
    return keys, errors


def replace_peer(cluster: Cluster) -> None:
    with measured("Losing and removing a peer"):
        lost = cluster.members.pop()
        lost.kill()
        cluster.run("cluster", "remove", lost.name, "--yes", "--wait")
    with measured("A join"):
        cluster.join(cluster.start_peers(1))
    wait_until("a healthy cluster", cluster.is_healthy)


def run(cluster: Cluster, count: int) -> None:
    print(f"| {count} peers | |\n|---|---|")
    peers = cluster.start_peers(count)
    with measured("Forming, with the checks of status"):
        cluster.form_from(peers)

    keys = [f"bench/{number % FOLDERS:03}/file-{number:06}" for number in range(KEYS)]
    client = connect(cluster, 0)
    for first in range(0, KEYS, 500):
        client.pipeline([("SET", key, "v") for key in keys[first : first + 500]])
    measure_idle(cluster)
    measure_listings(cluster)

    done = threading.Event()
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write_until, client, done)
        try:
            replace_peer(cluster)
        finally:
            done.set()
    written, errors = writer.result()
    print(f"| Writes meanwhile | {len(written):,}, and {errors} errors |")

    keys += written
    newcomer = connect(cluster, -1)
    for first in range(0, len(keys), 500):
        require(set(newcomer.pipeline([("EXISTS", key) for key in keys[first : first + 500]])) == {b":1"}, "a key is lost")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peers", type=int, default=50, help="default: %(default)s")
    count = parser.parse_args().peers
    program = from_environment("HENGE") or build("--bin", "henge")

    # Only a new network namespace has its loopback interface down.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if "state DOWN" not in subprocess.check_output(["ip", "link", "show", "lo"], text=True):
        command = ["unshare", "--user", "--map-root-user", "--net", sys.executable, *sys.argv]
        os.execvpe("unshare", command, os.environ | {"HENGE": str(program)})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with temporary_cluster(program, ["--memory", "256MiB"], frontends=["resp", "s3"]) as cluster:
        run(cluster, count)


if __name__ == "__main__":
    main()
