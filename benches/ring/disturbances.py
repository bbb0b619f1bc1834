"""The events of `isolation.py`. Each is a generator that prepares, yields the part that is measured, and then cleans up."""

import http.client
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass

from peers import Cluster, Peer, require, wait_until
from redis_load import Client

FAULT_S = 8
UPLOAD_BYTES_PER_S = 30_000_000
HASH_FIELDS = 50_000
SLOW_LINK_BYTES_PER_S = 12_500_000


@dataclass
class Scene:
    """The clients use the first two peers. The third serves heavy clients, and the last one fails."""

    cluster: Cluster
    resp_ports: list[int]
    seconds: float

    @property
    def victim(self) -> Peer:
        return self.cluster.members[-1]


Event = Iterator[Callable[[], object]]


def pid_of(peer: Peer) -> int:
    assert peer.process
    return peer.process.pid


@contextmanager
def stuttering(peer: Peer) -> Iterator[None]:
    """Stops the peer for 150 of each 200 ms, as a CPU quota would. That stands out even if a crowded machine delays all peers."""
    has_ended = threading.Event()

    def stutter() -> None:
        while not has_ended.wait(0.05):
            os.kill(pid_of(peer), signal.SIGSTOP)
            time.sleep(0.15)
            os.kill(pid_of(peer), signal.SIGCONT)

    thread = threading.Thread(target=stutter)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def quiet(_: Scene) -> Event:
    yield lambda: None


def freeze(scene: Scene) -> Event:
    def run() -> None:
        os.kill(pid_of(scene.victim), signal.SIGSTOP)
        time.sleep(FAULT_S)
        os.kill(pid_of(scene.victim), signal.SIGCONT)

    yield run


def kill(scene: Scene) -> Event:
    def run() -> None:
        scene.victim.kill()
        time.sleep(FAULT_S / 2)
        scene.victim.start(scene.cluster.program)

    yield run


def rolling_restart(scene: Scene) -> Event:
    def run() -> None:
        for peer in scene.cluster.members[2:]:
            peer.stop()
            peer.start(scene.cluster.program)
            wait_until("a healthy cluster", scene.cluster.is_healthy)

    yield run


def local_ports(peer: Peer) -> set[tuple[str, str]]:
    """The local and remote port of each of its connections."""
    lines = subprocess.check_output(["ss", "-Htnp", "state", "established"], text=True).splitlines()
    own = [re.findall(r"127\.0\.0\.1:(\d+)", line) for line in lines if f"pid={pid_of(peer)}," in line]
    return {(local, remote) for local, remote in own}


def prepare_network() -> None:
    """Sets up a new network namespace for `blackholes`."""
    # Only a new network namespace has its loopback interface down.
    is_private = "state DOWN" in subprocess.check_output(["ip", "link", "show", "lo"], text=True)
    require(is_private, "this needs a new network namespace, such as isolation.sh makes")

    # Rules that drop packets must come before the table of local addresses.
    commands = "link set lo up\nrule add pref 2 table local\nrule del pref 0\n"
    subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)


@contextmanager
def blackholes(selectors: list[str]) -> Iterator[None]:
    """Drops the TCP packets that match any of these selectors of `ip rule`."""
    rules = [f"pref 1 ipproto tcp {selector} blackhole" for selector in selectors]
    subprocess.run(["ip", "-batch", "-"], input="".join(f"rule add {rule}\n" for rule in rules), text=True, check=True)
    yield
    subprocess.run(["ip", "-batch", "-"], input="".join(f"rule del {rule}\n" for rule in rules), text=True, check=True)


def dropping(connections: set[tuple[str, str]]) -> AbstractContextManager[None]:
    """Drops the packets of these connections in both directions, without an error."""
    ends = [*connections, *((remote, local) for local, remote in connections)]
    return blackholes([f"sport {source} dport {target}" for source, target in ends])


def links_between(peer: Peer, others: list[Peer]) -> set[tuple[str, str]]:
    """The local and remote port of its link to each of them."""
    links = local_ports(peer) & {(remote, local) for other in others for local, remote in local_ports(other)}
    require(len(links) == len(others), f"expected {len(others)} links, found {links}")
    return links


def partition(scene: Scene) -> Event:
    """The victim loses its links to two peers, but not to those of the clients."""
    links = links_between(scene.victim, scene.cluster.members[2:4])

    def run() -> None:
        with dropping(links):
            time.sleep(FAULT_S)

    yield run


def large_hash(scene: Scene) -> Event:
    client = Client(scene.resp_ports[2])

    def run() -> None:
        for batch in range(HASH_FIELDS // 1000):
            client.call("HSET", "large", *(word for field in range(1000) for word in (f"f{batch}-{field}", "v")))
        require(all(client.call("HLEN", "large") == b":%d" % HASH_FIELDS for _ in range(20)), "HLEN is wrong")
        require(client.call("DEL", "large") == b":1", "DEL found no hash")

    yield run


def expire_set(scene: Scene) -> Event:
    """A set at the limit gains a member, is hashed again, gets a TTL, and then expires."""
    client = Client(scene.resp_ports[2])
    for batch in range(255):
        client.call("SADD", "members", *(f"m{batch}-{member}" for member in range(257)))

    def run() -> None:
        client.call("SADD", "members", "last")
        time.sleep(3)
        require(client.call("EXPIRE", "members", "2") == b":1", "EXPIRE found no set")

    yield run
    client.call("DEL", "members")


def backup(scene: Scene) -> Event:
    file = scene.cluster.directory / "backup"
    yield lambda: scene.cluster.run("backup", str(file))
    file.unlink()


def join(scene: Scene) -> Event:
    joiners = scene.cluster.start_peers(1)
    yield lambda: scene.cluster.join(joiners)
    scene.cluster.leave(joiners)


def upload(scene: Scene, peer: int = 2, bytes_per_s: int = UPLOAD_BYTES_PER_S) -> Event:
    piece, pieces = os.urandom(bytes_per_s // 100), int(scene.seconds * 100)

    def body() -> Iterator[bytes]:
        start = time.monotonic()
        for number in range(pieces):
            time.sleep(max(0, start + number / 100 - time.monotonic()))
            yield piece

    def run() -> None:
        connection = http.client.HTTPConnection(scene.cluster.http_addresses[peer])
        connection.request("PUT", "/kv/upload", body(), {"content-length": str(len(piece) * pieces)})
        require(connection.getresponse().status < 300, "the upload failed")

    yield run


def upload_on_slow_links(scene: Scene) -> Event:
    """The upload goes to a peer of the clients, and saturates its links, each of which sends 100 Mbit/s."""
    commands = ["qdisc add dev lo root handle 1: htb"]
    for number, (local, remote) in enumerate(links_between(scene.cluster.members[0], scene.cluster.members[1:]), 1):
        ports = f"match ip sport {local} 0xffff match ip dport {remote} 0xffff"
        commands.append(f"class add dev lo parent 1: classid 1:{number} htb rate {SLOW_LINK_BYTES_PER_S}bps quantum 65536")
        commands.append(f"filter add dev lo parent 1: protocol ip u32 {ports} flowid 1:{number}")
    subprocess.run(["tc", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
    # The congestion window counts segments, and those of loopback are 44 times as large as Ethernet's.
    subprocess.run(["ip", "link", "set", "lo", "mtu", "1500"], check=True)
    yield from upload(scene, 0, 3 * SLOW_LINK_BYTES_PER_S // 2)
    subprocess.run(["ip", "link", "set", "lo", "mtu", "65536"], check=True)
    subprocess.run(["tc", "qdisc", "del", "dev", "lo", "root"], check=True)


def full_disk(scene: Scene) -> Event:
    """The victim moves to a small file system first, which a large file then fills."""
    peer, saved = scene.victim, scene.cluster.directory / "saved"
    peer.stop()
    peer.directory.rename(saved)
    peer.directory.mkdir()
    size = sum(path.stat().st_size for path in saved.rglob("*")) + (256 << 20)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", peer.directory], check=True)
    shutil.copytree(saved, peer.directory, dirs_exist_ok=True)
    peer.start(scene.cluster.program)
    wait_until("the peer to link again", scene.cluster.is_healthy)
    with (peer.directory / "filler").open("wb") as filler, suppress(OSError):
        while True:
            os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, 1 << 20)
    wait_until("the disk to count as full", lambda: "disk is full" in scene.cluster.attempt("status").stdout)
    yield lambda: None
    peer.kill()
    subprocess.run(["umount", peer.directory], check=True)


# Each with the highest p99 that it may cause, relative to the first. The last leaves the cluster without its victim.
EVENTS: dict[str, tuple[Callable[[Scene], Event], int]] = {
    "quiet": (quiet, 1),
    "frozen peer": (freeze, 3),
    "killed peer": (kill, 3),
    "rolling restart": (rolling_restart, 3),
    "partial partition": (partition, 3),
    "large hash": (large_hash, 3),
    "large set expires": (expire_set, 3),
    "backup": (backup, 3),
    "peer joins": (join, 4),
    "upload": (upload, 4),
    "upload on slow links": (upload_on_slow_links, 4),
    "full disk": (full_disk, 3),
}
