#!/usr/bin/env python3
"""Measures the memory of serial databases, and the pauses of a large one. benches/README.md describes the method.

The binary is built from git, unless HENGE names it. `shapes` needs valkey-server (or SERVER), and BullMQ in target/node.
"""

import argparse
import itertools
import os
import random
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from peers import (
    ENVIRONMENT,
    ROOT,
    Cluster,
    Peer,
    Server,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)
from redis_load import VALUE, Client

# A peer recounts its memory every second.
SETTLE_S = 2
# Background work counts as finished after this long.
QUIET_S = 5
PROBE_PAUSE_S = 0.002
# The probes of a snapshot count from this long before it is noticed, so that they cover its start.
LOOKBACK_S = 0.25
# More than a journal entry with a small value takes in the WAL.
ENTRY_BYTES = 2048
# Only a snapshot adds this much to the WAL beyond the clients' writes.
SNAPSHOT_BYTES_MIN = 512 << 10

key = "key:{:012}".format
word = "w{:019}".format
# The number of keys or elements, and the command that adds one. BullMQ sends its own commands.
SHAPES: dict[str, tuple[int, Callable[[int], str] | None]] = {
    "string": (80_000, lambda n: f"SET {key(n)} {VALUE}"),
    "string-ttl": (80_000, lambda n: f"SET {key(n)} {VALUE} EX 86400"),
    "string-1000": (16_000, lambda n: f"SET {key(n)} {VALUE * 10}"),
    "counter": (120_000, lambda n: f"INCRBY {key(n)} {100_000 + n}"),
    "hash": (24_000, lambda n: f"HSET {key(n)}" + "".join(f" field{m:02} {word(m)}" for m in range(10))),
    "list": (32_000, lambda n: f"RPUSH {key(n)}" + "".join(f" {word(m)}" for m in range(10))),
    "zset": (24_000, lambda n: f"ZADD {key(n)}" + "".join(f" {1_800_000_000_000 + m} {word(m)}" for m in range(10))),
    "long-list": (120_000, lambda _: f"RPUSH long {VALUE}"),
    "long-hash": (120_000, lambda n: f"HSET long {key(n)} {word(n)}"),
    "long-zset": (120_000, lambda n: f"ZADD long {n * 7919 % 1_000_003} {word(n)}"),
    "long-stream": (120_000, lambda n: f"XADD long * event completed jobId {1_000_000 + n}"),
    "bullmq-job": (24_000, None),
}
ADD_JOBS = """
import { Queue } from "bullmq";
const [port, count] = process.argv.slice(1).map(Number);
const queue = new Queue("jobs", { connection: { host: "127.0.0.1", port } });
for (let left = count; left > 0; left -= 100) {
  await queue.addBulk(Array.from({ length: Math.min(left, 100) }, () => ({ name: "job", data: "v".repeat(100) })));
}
await queue.close();
"""


def send(port: int, commands: Iterable[str], depth: int = 500) -> None:
    client = Client(port)
    remaining = map(str.split, commands)
    while group := list(itertools.islice(remaining, depth)):
        client.pipeline(group)


def key_count(port: int) -> int | None:
    """None unless the server answers. A peer brings its copy up to date first."""
    try:
        return int(Client(port).call("DBSIZE")[1:])
    except (ConnectionError, RuntimeError):
        return None


def field(text: str, name: str) -> int:
    return int(re.findall(rf"^{name}[:\s]+(\d+)", text, re.MULTILINE)[0])


def port_of(peer: Peer) -> int:
    return int(peer.frontend("resp-serial").rpartition(":")[2])


def metrics(peer: Peer) -> str:
    with closing(HTTPConnection(peer.frontend("http"))) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


@contextmanager
def serial_cluster(program: Path, count: int, memory: str, replicas: int) -> Iterator[Cluster]:
    flags = ["--memory", memory, "--resp-allow", "scripts,flush", "--frontend-threads", "0"]
    with temporary_cluster(program, flags, frontends=["http", "resp-serial"]) as cluster:
        cluster.form_from(cluster.start_peers(count), "--replicas", str(replicas))
        wait_until("the serial ports", lambda: all(key_count(port_of(peer)) == 0 for peer in cluster.members))
        yield cluster


@contextmanager
def valkey(cluster: Cluster) -> Iterator[tuple[Server, int]]:
    server = Server(cluster.directory / "valkey.log")
    port = next(cluster.ports)
    command = [os.environ.get("SERVER", "valkey-server"), "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with server.log.open("wb") as log:
        server.process = subprocess.Popen([*command, "--dir", str(cluster.directory)], stdout=log, stderr=log)
    try:
        wait_until("Valkey to start", lambda: server.has_exited() or "Ready to accept" in server.log.read_text())
        require(not server.has_exited(), f"Valkey did not start: {server.last_log_line()}")
        yield server, port
    finally:
        server.kill()


def bytes_per_item(shape: str, scale: float, write_port: int, measured: Server, measured_port: int) -> list[float]:
    """The resident and the accounted bytes. A first, smaller fill pays the fixed costs."""
    count, command = SHAPES[shape]
    count = max(3, int(count * scale))
    samples = []
    for numbers in (range(count // 3), range(count // 3, count // 3 + count)):
        if command:
            send(write_port, map(command, numbers))
        else:
            node = ["node", "--input-type=module", "-e", ADD_JOBS, str(write_port), str(len(numbers))]
            subprocess.run(node, cwd=ROOT / "target/node", check=True)
        require(key_count(measured_port), f"{measured.name} has no copy of the keys")
        time.sleep(SETTLE_S)

        assert measured.process
        resident = field(Path(f"/proc/{measured.process.pid}/status").read_text(), "RssAnon") * 1024
        samples.append((resident, field(Client(measured_port).call("INFO", "memory").decode(), "used_memory")))
    return [(after - before) / count for before, after in zip(*samples, strict=True)]


def shapes(program: Path, options: argparse.Namespace) -> None:
    # Otherwise freed pages and huge pages would blur the resident size.
    ENVIRONMENT.update(MIMALLOC_PURGE_DELAY="0", MIMALLOC_ALLOW_THP="0")
    print("| Bytes per key or element | Resident | Accounted | Valkey, resident | Valkey, accounted |\n|---|---|---|---|---|")
    for shape in options.only:
        with serial_cluster(program, 2, "4GiB", replicas=1) as cluster, valkey(cluster) as (server, port):
            # Only the owner of the journal proposes its writes.
            send(port_of(cluster.members[0]), ["INCR first"] * 20, depth=1)
            follower, owner = sorted(cluster.members, key=lambda peer: field(metrics(peer), "henge_consensus_batches_total"))

            cells = bytes_per_item(shape, options.scale, port_of(owner), follower, port_of(follower))
            cells += bytes_per_item(shape, options.scale, port, server, port)
            print(f"| {shape} | {' | '.join(f'{cell:,.0f}' for cell in cells)} |", flush=True)


def capacity(program: Path, options: argparse.Namespace) -> None:
    with serial_cluster(program, 3, options.memory, replicas=3) as cluster:
        port = port_of(cluster.members[0])
        try:
            send(port, (f"SET {key(n)} {VALUE}" for n in itertools.count()))
        except RuntimeError as error:
            require("-OOM" in str(error), str(error))
        count = int(Client(port).call("DBSIZE")[1:])
        print(f"strings that fit in {options.memory}: {count:,}", flush=True)

        # A full database refuses even overwrites.
        deleted = count // 50
        send(port, (f"DEL {key(n)}" for n in range(deleted)))
        generator = random.Random(1)
        send(port, (f"SET {key(generator.randrange(deleted, count))} {VALUE.upper()}" for _ in range(count * 3 // 2)))
        require(not any(peer.has_exited() for peer in cluster.members), "a peer has exited")
        print("peak resident MiB of each peer:", ", ".join(f"{peer.peak_memory() / 2**20:.1f}" for peer in cluster.members))


def probe(title: str, port: int, database: int, action: Callable[[], float | None]) -> None:
    """Prints the longest GET and SET during `action`, which may return the monotonic time from which replies count."""
    done = threading.Event()

    def repeat(client: Client, *command: str) -> list[tuple[float, float]]:
        spans = []
        while not done.wait(PROBE_PAUSE_S):
            start = time.monotonic()
            client.call(*command)
            spans.append((start, time.monotonic()))
        return spans

    reader, writer = Client(port), Client(port)
    for client in (reader, writer):
        client.pipeline([["SELECT", str(database)], ["SET", "probe", VALUE]])
    with ThreadPoolExecutor() as pool:
        probes = [pool.submit(repeat, reader, "GET", key(0)), pool.submit(repeat, writer, "SET", "probe", VALUE)]
        try:
            since = action() or 0
        finally:
            done.set()
    get_ms, set_ms = (max(end - start for start, end in spans.result() if end >= since) * 1000 for spans in probes)
    print(f"{title}: longest GET {get_ms:,.1f} ms, longest SET {set_ms:,.1f} ms", flush=True)


def surplus_bytes(peer: Peer) -> int:
    """The bytes written to the WAL, less an allowance for each journal entry, so that the probes do not raise it."""
    assert peer.process
    for thread in Path(f"/proc/{peer.process.pid}/task").iterdir():
        if (thread / "comm").read_text() == "henge-log\n":
            return field((thread / "io").read_text(), "wchar") - ENTRY_BYTES * field(metrics(peer), "henge_serial_entries")
    raise RuntimeError(f"{peer.name} has no WAL thread: {peer.last_log_line()}")


def wait_for_snapshot(peer: Peer) -> tuple[int, float]:
    """Waits until no more parts are written. Returns about the bytes and the seconds that they took."""
    level = surplus_bytes(peer)
    start = last_rise = time.monotonic()
    written = 0
    while time.monotonic() < last_rise + QUIET_S:
        time.sleep(0.1)
        surplus = surplus_bytes(peer)
        if surplus > level + SNAPSHOT_BYTES_MIN:
            written += surplus - level
            level, last_rise = surplus, time.monotonic()
        level = min(level, surplus)
    return written, last_rise - start


def write_snapshot(peer: Peer) -> float:
    client = Client(port_of(peer))
    lowest = surplus_bytes(peer)
    # A snapshot is due once the journal outweighs the database. The limit keeps a missed one from filling the disk.
    sent_max = 2 * field(metrics(peer), "henge_serial_memory_bytes") + (64 << 20)
    sent = 0
    # Each value is logged twice: in its Paxos register, and under its key.
    while (surplus := surplus_bytes(peer) - 2 * sent) <= lowest + SNAPSHOT_BYTES_MIN:
        require(sent < sent_max, "no snapshot has started")
        lowest = min(lowest, surplus)
        value = os.urandom(100_000).hex()
        client.call("SET", "large", value)
        sent += len(value)

    since = time.monotonic() - LOOKBACK_S
    written, seconds = wait_for_snapshot(peer)
    written += surplus - lowest
    print(f"snapshot after {sent / 2**20:,.1f} MiB of overwrites: about {written / 2**20:,.1f} MiB of WAL in {seconds:.1f} s")
    return since


def large(program: Path, options: argparse.Namespace) -> None:
    require(options.keys >= 30_000, "--keys must be at least 30000, since a smaller snapshot may go unnoticed")
    with serial_cluster(program, 1, options.memory, replicas=1) as cluster:
        peer = cluster.members[0]
        port = port_of(peer)
        groups = (range(first, min(first + 500, options.keys)) for first in range(0, options.keys, 500))
        send(port, ("MSET" + "".join(f" {key(n)} {100_000 + n}" for n in group) for group in groups), depth=10)
        wait_for_snapshot(peer)
        print(f"{options.keys:,} counters: {field(metrics(peer), 'henge_serial_memory_bytes') / 2**20:,.1f} MiB accounted")

        probe("without load", port, 0, lambda: time.sleep(QUIET_S))
        wait_for_snapshot(peer)
        probe("during the snapshot", port, 0, lambda: write_snapshot(peer))

        count = key_count(port)
        peer.stop()
        start = time.monotonic()
        peer.start(program)
        wait_until("the first reply", lambda: peer.has_exited() or key_count(port) is not None)
        seconds = time.monotonic() - start
        require(key_count(port) == count, f"the keys are not back after the restart: {peer.last_log_line()}")
        print(f"restart until the first reply: {seconds:.2f} s")

        def flush() -> None:
            Client(port).call("FLUSHDB")
            # The memory may be freed after the reply.
            time.sleep(QUIET_S)

        probe("another database during FLUSHDB", port, 1, flush)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    cases = parser.add_subparsers(dest="case", required=True)
    case = cases.add_parser("shapes", help="the bytes per key or element, beside Valkey")
    case.add_argument("--only", nargs="+", choices=SHAPES, default=SHAPES)
    case.add_argument("--scale", type=float, default=1, help="multiplies the number of keys or elements")
    case = cases.add_parser("capacity", help="the strings that fit on three peers, and the peak memory")
    case.add_argument("--memory", default="256MiB", help="the budget of each peer")
    case = cases.add_parser("large", help="a snapshot, a restart and FLUSHDB with many keys")
    case.add_argument("--keys", type=int, required=True)
    case.add_argument("--memory", default="16GiB", help="the budget of the peer")
    options = parser.parse_args()

    program = from_environment("HENGE") or build("--bin", "henge")
    {"shapes": shapes, "capacity": capacity, "large": large}[options.case](program, options)


if __name__ == "__main__":
    main()
