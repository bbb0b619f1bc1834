"""Upgrades a cluster peer by peer from the last release, rolls a peer back, and grows and shrinks the ring.

Native, Redis and S3 clients and two job queues write throughout, and all writes are verified. HENGE names the new binary, or it
is target/debug/henge. The old one is built from git, unless HENGE_OLD names it. A shorter run before that upgrades a cluster which
still requires an older protocol.
"""

import argparse
import subprocess
from pathlib import Path

import last_release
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
from queues import QueueLoad
from redis_stories import redis_loads
from s3_stories import s3_load
from workload import Load, Workload

REPLICAS = 3
NATIVE_CLIENTS = 4
# The data directories of a cluster that requires an older protocol than the release has.
OLD_CLUSTER = ROOT / "tests/fixtures/release-0.5.0/cluster.tar.gz"
OLD_CLUSTER_MEMBERS = 4

peers.TIMEOUT_S = 300


def required_protocol(cluster: Cluster) -> int:
    return cluster.run("cluster", "status")[0]["protocol"]


def create_loads(cluster: Cluster, old: Path) -> list[Load]:
    loads = [*redis_loads(cluster), s3_load(cluster, old)]
    for number in range(NATIVE_CLIENTS):
        loads.append(NativeLoad(f"native-{number}", cluster, old))
    return loads + [QueueLoad(name, cluster) for name in ("mail", "reports")]


def has_delivered_hints(cluster: Cluster) -> bool:
    statuses = cluster.statuses()
    hints = sum(backlog["hints"] for status in statuses for backlog in status["hints"])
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
    """Every quorum needs both releases."""
    first, second, third = cluster.members
    third.stop()
    for program in (cluster.program, old, cluster.program):
        with workload.without_majority(survivor=second):
            first.stop()
            first.start(program)
        workload.report(f"{'rolled back' if program == old else 'upgraded'} {first.name} while {third.name} is down")

    third.start(old)
    wait_until("links between all members", cluster.is_healthy)
    workload.report(f"{third.name} returned")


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


def refuse_old_binary(cluster: Cluster, old: Path) -> None:
    founder = cluster.members[0]
    founder.stop()
    if founder.try_start(old):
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


def upgrade_and_resize(cluster: Cluster, old: Path) -> None:
    cluster.form(REPLICAS, old)
    joiners = cluster.start_peers(3)
    workload = Workload(create_loads(cluster, old))

    with workload.running():
        workload.report(f"formed {REPLICAS} peers of the old release")
        upgrade_with_member_down(cluster, workload, old)
        upgrade(cluster, workload, old, joiners[0])
        resize(cluster, workload, joiners)
        restart(cluster, workload, cluster.members[0], old)
        workload.report(f"rolled back {cluster.members[0].name} after the ring changes")
        restart(cluster, workload, cluster.members[0], cluster.program)
        workload.report(f"upgraded {cluster.members[0].name} again")
        require(required_protocol(cluster) == last_release.PROTOCOL, "the protocol was raised before `cluster upgrade`")
        with workload.without_failures("required the newest protocol"):
            require_newest_protocol(cluster)

        restarted = cluster.members[1]
        with workload.without_failures(f"restarted {restarted.name}", stopping=[restarted]):
            restart(cluster, workload, restarted, cluster.program)

    if required_protocol(cluster) == last_release.PROTOCOL:
        accept_old_binary(cluster, old)
    else:
        refuse_old_binary(cluster, old)
    workload.verify()


def upgrade_from_old_protocol(cluster: Cluster, old: Path) -> None:
    """The cluster never ran `cluster upgrade`, so the first new peer raises its protocol while old peers coordinate writes."""

    def upgrade_peer(peer: Peer) -> None:
        peer.stop()
        peer.start(cluster.program)
        wait_until("links between all members", cluster.is_healthy)

    subprocess.run(["tar", "--extract", "--gzip", "--file", OLD_CLUSTER], cwd=cluster.directory, check=True)
    # The addresses in those directories cannot be resolved.
    seed = cluster.start_peer(program=old)
    others = [cluster.start_peer("--seeds", seed.address, program=old) for _ in range(OLD_CLUSTER_MEMBERS - 1)]
    cluster.members = [seed, *others]
    wait_until("links between all members", cluster.is_healthy)
    wait_until("hints to be delivered", lambda: has_delivered_hints(cluster))

    protocol = required_protocol(cluster)
    require(protocol < last_release.PROTOCOL, f"the old release raised the protocol to {protocol} by itself")
    workload = Workload([NativeLoad("native", cluster, old), QueueLoad("mail", cluster)])
    with workload.running():
        workload.report(f"started a cluster of the old release that requires protocol {protocol}")
        upgrade_peer(seed)
        wait_until("the protocol to be raised", lambda: required_protocol(cluster) == last_release.PROTOCOL)
        workload.report(f"upgraded {seed.name}, which raised the protocol to {last_release.PROTOCOL}")

        for peer in others:
            upgrade_peer(peer)
        workload.report("upgraded the other peers")
    workload.verify()


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/upgrade", description=__doc__)
    parser.add_argument("--build", action="store_true", help="only build the old binary, unless it exists or HENGE_OLD is set")
    if parser.parse_args().build:
        if not from_environment("HENGE_OLD"):
            last_release.program()
        return

    new = from_environment("HENGE") or ROOT / "target/debug/henge"
    require(new.exists(), f"{new} is missing: run `cargo test --workspace --no-run`, or set HENGE")
    old = from_environment("HENGE_OLD") or last_release.program()

    for scenario in (upgrade_from_old_protocol, upgrade_and_resize):
        with temporary_cluster(new, ["--resp-allow", "scripts"], frontends=["resp", "s3", "resp-serial"]) as cluster:
            scenario(cluster, old)
            for peer in cluster.started:
                require("panicked" not in peer.log.read_text(), f"{peer.name} panicked; see {peer.log}")
    print("passed: no write lost or wrongly repeated, no delete undone, and every planted fault detected")


if __name__ == "__main__":
    main()
