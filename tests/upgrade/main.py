"""Upgrades a cluster peer by peer from a release, rolls a peer back, and grows and shrinks the ring.

Native, Redis and S3 clients and two job queues write throughout, and all writes are verified. HENGE names the new binary, or it
is target/debug/henge. The old one is built from git, unless HENGE_OLD names it.
"""

import argparse
import os
import subprocess
from pathlib import Path

import peers
from native import NativeLoad
from peers import (
    ROOT,
    Cluster,
    Peer,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)
from protocol_client import Client
from queues import QueueLoad
from redis_stories import redis_loads
from releases import LAST_VERSION, OLDER_VERSIONS, RELEASES, Release
from s3_stories import s3_load
from workload import Load, Workload

REPLICAS = 3
NATIVE_CLIENTS = 4
PARTITIONS = 256
PLACEMENT_RULE = 1
# Two kinds of request, and one of membership change.
DESCRIBE = 23
FORM = 24
FORMATION = 1
# The last protocol that began a storage format. A release from before it cannot open the directories of an upgraded cluster.
PROTOCOL_OF_STORAGE_FORMAT = 8

peers.TIMEOUT_S = 300


def form_at_protocol_1(cluster: Cluster, old: Path) -> None:
    """Forms the cluster as 0.3.0 does, with an id that names no protocol."""
    cluster.members = cluster.start_peers(REPLICAS, old)
    clients = [Client(peer.address) for peer in cluster.members]
    founders = [client.ask(DESCRIBE)[1][0] for client in clients]
    change = [FORMATION, [os.urandom(16), os.urandom(16), PARTITIONS, REPLICAS, PLACEMENT_RULE, founders]]
    for client in clients:
        client.ask(FORM, [change])
    wait_until("links between all members", cluster.is_healthy)


def required_protocol(cluster: Cluster) -> int:
    return cluster.run("cluster", "status")[0]["protocol"]


def create_loads(cluster: Cluster, old: Path) -> list[Load]:
    loads = [*redis_loads(cluster), s3_load(cluster, old)]
    for number in range(NATIVE_CLIENTS):
        loads.append(NativeLoad(f"native-{number}", cluster, old))
    return loads


def has_delivered_hints(cluster: Cluster) -> bool:
    statuses = cluster.statuses()
    hints = sum(debt["hints"] for status in statuses for debt in status["debts"])
    return len(statuses) == len(cluster.members) and hints == 0


def restart(cluster: Cluster, workload: Workload, peer: Peer, program: Path) -> None:
    # The peer misses every kind of write, so it returns with values that have been replaced or deleted.
    peer.stop()
    workload.report(f"stopped {peer.name}")

    peer.start(program)
    wait_until("links between all members", cluster.is_healthy)
    wait_until("hints to be delivered", lambda: has_delivered_hints(cluster))


def refused_join(cluster: Cluster, joiner: Peer, culprit: Peer) -> str:
    """Returns the error of a join that must fail because `culprit` runs the old release."""
    ring = cluster.run("ring")
    result = cluster.attempt("cluster", "join", joiner.address, "--yes")
    require(result.returncode != 0, f"{joiner.name} joined although {culprit.name} runs the old release")
    require(culprit.name in result.stderr or culprit.address in result.stderr, f"{culprit.name} is not named in: {result.stderr}")
    require(cluster.run("ring") == ring, "a refused join changed the ring")
    return result.stderr.strip()


def upgrade_with_member_down(cluster: Cluster, workload: Workload, old: Path) -> None:
    """Every quorum needs both releases. Below protocol 6, the new one writes deadlines while the old one writes expiry marks."""
    first, second, third = cluster.members
    protocol = required_protocol(cluster)
    third.stop()
    for program in (cluster.program, old, cluster.program):
        with workload.without_majority(survivor=second):
            first.stop()
            first.start(program)
        workload.report(f"{'rolled back' if program == old else 'upgraded'} {first.name} while {third.name} is down")
    require(required_protocol(cluster) == protocol, f"the protocol was raised without {third.name}")

    third.start(old)
    wait_until("links between all members", cluster.is_healthy)
    protocol = max(protocol, 6)
    wait_until(f"the peers to require protocol {protocol}", lambda: required_protocol(cluster) == protocol)
    workload.report(f"{third.name} returned, and the cluster requires protocol {protocol}")


def upgrade(cluster: Cluster, workload: Workload, old: Path, joiner: Peer) -> None:
    first, second, third = cluster.members
    restart(cluster, workload, second, cluster.program)
    workload.report(f"upgraded {second.name}")
    with workload.without_failures(f"{joiner.name} joined the mixed cluster"):
        cluster.join([joiner])

    for peer, program in [(first, old), (third, cluster.program), (first, cluster.program)]:
        restart(cluster, workload, peer, program)
        workload.report(f"{'rolled back' if program == old else 'upgraded'} {peer.name}")


def native_errors(workload: Workload) -> int:
    return sum(len(load.errors) for load in workload.loads if isinstance(load, NativeLoad))


def resize(cluster: Cluster, workload: Workload, joiners: list[Peer]) -> None:
    # Stopping an old peer may leave a write with an unknown outcome. A planned ring change must not.
    errors = native_errors(workload)
    with workload.without_failures("grew the ring"):
        cluster.join([peer for peer in joiners if peer not in cluster.members])

    # An old client needs one peer that it knows. The other two leave.
    leavers = cluster.members[:2]
    with workload.without_failures("shrank the ring", stopping=leavers):
        cluster.leave(leavers)
        wait_until("the leavers to exit", lambda: all(peer.has_exited() for peer in leavers))
    require(native_errors(workload) == errors, "requests of old clients failed during a ring change")


def require_newest_protocol(cluster: Cluster) -> None:
    """Changes nothing if the old release has that protocol too."""
    cluster.run("cluster", "upgrade", "--yes")
    newest = max(member["protocol"] or 0 for member in cluster.run("cluster", "status")[0]["members"])
    wait_until(f"the peers to require protocol {newest}", lambda: required_protocol(cluster) == newest)


def accept_old_binary(cluster: Cluster, old: Path) -> None:
    """Without a newer protocol, `cluster upgrade` rules out neither a rollback nor the join of an old peer."""
    founder = cluster.members[0]
    founder.stop()
    founder.start(old)
    wait_until("links between all members", cluster.is_healthy)
    print(f"{founder.name} can still roll back, since both releases have protocol {required_protocol(cluster)}")

    [joiner] = cluster.start_peers(1, old)
    cluster.join([joiner])
    # The workload is verified at the newest member, which should run the new release.
    cluster.leave([joiner])
    print(f"an old peer can still join and leave: {joiner.name}")


def refuse_old_binary(cluster: Cluster, release: Release, old: Path) -> None:
    founder = cluster.members[0]
    founder.stop()
    if founder.try_start(old):
        require(release.protocol >= PROTOCOL_OF_STORAGE_FORMAT, "the old release opened a directory of the newest format")
        wait_until("the old peer to be refused", lambda: "but its cluster requires" in founder.log.read_text())
        require(not cluster.is_healthy(), "the old release linked with a cluster of the newest protocol")
        founder.stop()
    else:
        require("newer henge" in founder.log.read_text(), f"the old release gave another reason: {founder.last_log_line()}")
    print(f"{founder.name} can no longer roll back")

    founder.start(cluster.program)
    wait_until("links between all members", cluster.is_healthy)
    [joiner] = cluster.start_peers(1, old)
    print(f"an old peer cannot join: {refused_join(cluster, joiner, joiner)}")


def run(cluster: Cluster, release: Release, old: Path) -> None:
    queues: list[Load] = []
    if release.has_serial_port:
        cluster.form(REPLICAS, old)
        queues = [QueueLoad(name, cluster) for name in ("mail", "reports")]
    else:
        form_at_protocol_1(cluster, old)
    joiners = cluster.start_peers(3)
    workload = Workload(create_loads(cluster, old) + queues)

    with workload.running():
        workload.report(f"formed {REPLICAS} peers of the old release")
        upgrade_with_member_down(cluster, workload, old)
        upgrade(cluster, workload, old, joiners[0])
        resize(cluster, workload, joiners)
        restart(cluster, workload, cluster.members[0], old)
        workload.report(f"rolled back {cluster.members[0].name} after the ring changes")
        restart(cluster, workload, cluster.members[0], cluster.program)
        workload.report(f"upgraded {cluster.members[0].name} again")
        require(required_protocol(cluster) == release.protocol, "the protocol was raised before `cluster upgrade`")
        with workload.without_failures("required the newest protocol"):
            require_newest_protocol(cluster)

        restarted = cluster.members[1]
        with workload.without_failures(f"restarted {restarted.name}", stopping=[restarted]):
            restart(cluster, workload, restarted, cluster.program)

    if required_protocol(cluster) == release.protocol:
        accept_old_binary(cluster, old)
    else:
        refuse_old_binary(cluster, release, old)
    workload.verify()
    for peer in cluster.started:
        require("panicked" not in peer.log.read_text(), f"{peer.name} panicked; see {peer.log}")


def run_older_releases(flags: list[str]) -> None:
    """Each gets a process of its own, so that its clients end with it, and its failure does not hide that of the next."""
    require(not from_environment("HENGE_OLD"), "HENGE_OLD names the binary of one release: unset it, or give --from that version")
    failed = []
    for version in OLDER_VERSIONS:
        print(f"== from {version}")
        if subprocess.run([ROOT / ".ci/upgrade", "--from", version, *flags], check=False).returncode != 0:
            failed.append(version)
    require(not failed, f"from {' and '.join(failed)}")


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/upgrade", description=__doc__)
    parser.add_argument(
        "--from",
        dest="version",
        choices=[*RELEASES, "older"],
        default=LAST_VERSION,
        help="the old release (default: %(default)s); `older` takes each release before that one in turn",
    )
    parser.add_argument("--build", action="store_true", help="only build the old binary, unless it exists or HENGE_OLD is set")
    arguments = parser.parse_args()

    if arguments.version == "older":
        run_older_releases(["--build"] if arguments.build else [])
        return

    release = RELEASES[arguments.version]
    if arguments.build:
        if not from_environment("HENGE_OLD"):
            release.program()
        return

    new = from_environment("HENGE") or ROOT / "target/debug/henge"
    require(new.exists(), f"{new} is missing: run `cargo test --workspace --no-run`, or set HENGE")
    old = from_environment("HENGE_OLD") or release.program()

    frontends = ["resp", "s3", "resp-serial"] if release.has_serial_port else ["resp", "s3"]
    with temporary_cluster(new, ["--resp-allow", "scripts"], frontends=frontends) as cluster:
        run(cluster, release, old)
    print("passed: no write lost or wrongly repeated, no delete undone, and every planted fault detected")


if __name__ == "__main__":
    main()
