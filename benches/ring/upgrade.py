#!/usr/bin/env python3
"""Upgrades a cluster peer by peer from a release, then grows and shrinks it.

Clients of the old release write throughout, and every acknowledged write is verified. Both binaries are built from git, unless
HENGE_OLD and HENGE name them.
"""

import argparse
import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from peers import (
    ENVIRONMENT,
    ROOT,
    Cluster,
    Peer,
    build,
    from_environment,
    require,
    temporary_cluster,
    wait_until,
)

COMMITS = {"0.1.0": "8fc7e31", "0.2.0": "0969e6e", "0.3.0": "28a9865"}
FIXED_RING_RELEASE = "0.1.0"
# It has every protocol and storage format of this tree.
SAME_FORMAT_RELEASE = "0.3.0"
WRITERS = 4
# Acknowledged writes that each client must add after every step.
WRITES_PER_STEP = 100


def build_old(commit: str) -> Path:
    source = ROOT / "target" / f"henge-{commit}"
    source.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], input=subprocess.check_output(["git", "archive", commit], cwd=ROOT), cwd=source, check=True)
    # Releases before 0.3.0 have no dist profile.
    return build("--bin", "henge", "--target-dir", str(source / "target"), source=source, profile="release")


class Shell:
    """One long-lived client, which learns the ring when it starts."""

    def __init__(self, program: Path, cluster: Cluster) -> None:
        command = [str(program), "--json", "--peer", cluster.addresses(), "shell"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, env=ENVIRONMENT)
        self.errors: list[str] = []

    def request(self, command: str, key: str, *arguments: object) -> Any:
        """Returns the response, or None after an error."""
        assert self.process.stdin and self.process.stdout
        print(command, key, *arguments, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        require(line, "a client has exited")
        if not line.startswith("{"):
            self.errors.append(f"{command} {key}: {line.strip()}")
            return None
        response = json.loads(line)
        require(response["key"] == key, f"{command} {key} was answered with {line}")
        return response


class Writer:
    """Puts new keys, deletes some, and increments a counter."""

    def __init__(self, name: str, shell: Shell) -> None:
        self.name = name
        self.shell = shell
        # The values that each key may have. None stands for absent; a failed write may or may not have been applied.
        self.allowed: dict[str, set[int | None]] = {name: {None}}
        self.acknowledged = 0

    def run(self, stop: threading.Event) -> None:
        number = 0
        while not stop.wait(0.002):
            number += 1
            self.write({number}, "put", f"{self.name}:{number}", number)
            self.write({(total or 0) + 1 for total in self.allowed[self.name]}, "incr", self.name)
            if number % 6 == 0:
                self.write({None}, "del", f"{self.name}:{number // 2}")
            self.check(self.shell, f"{self.name}:{number // 3 + 1}", "quorum")

    def write(self, outcomes: set[int | None], command: str, key: str, *arguments: object) -> None:
        # Strict, because only quorums of owners are sure to intersect those of later reads.
        is_acknowledged = self.shell.request(command, key, *arguments, "--strict") is not None
        self.allowed[key] = outcomes if is_acknowledged else outcomes | self.allowed.get(key, {None})
        self.acknowledged += is_acknowledged

    def check(self, shell: Shell, key: str, quorum: str) -> bool:
        """Returns False if the key cannot be read."""
        if (response := shell.request("get", key, "-r", quorum)) is None:
            return False
        require(response.get("value") in self.allowed[key], f"{key} should be one of {self.allowed[key]}: {response}")
        return True

    def verify(self, shell: Shell) -> None:
        for key in self.allowed:
            require(self.check(shell, key, "all"), f"cannot read {key}: {shell.errors[-1:]}")


class Workload:
    def __init__(self, program: Path, cluster: Cluster) -> None:
        self.writers = [Writer(f"writer-{number}", Shell(program, cluster)) for number in range(WRITERS)]
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(WRITERS)
        self.tasks = [self.pool.submit(writer.run, self.stopping) for writer in self.writers]

    def errors(self) -> list[str]:
        return [error for writer in self.writers for error in writer.shell.errors]

    def report(self, step: str) -> None:
        """Prints a finished step, once every client has shown that it still works."""
        goals = {writer: writer.acknowledged + WRITES_PER_STEP for writer in self.writers}

        def has_progressed() -> bool:
            if any(task.done() for task in self.tasks):
                self.stop()
            return all(writer.acknowledged >= goal for writer, goal in goals.items())

        wait_until(f"writes after: {step}", has_progressed)
        print(f"{sum(writer.acknowledged for writer in self.writers):>7} writes, {len(self.errors())} errors  {step}", flush=True)

    def stop(self) -> None:
        """Stops the writers, and raises their failures."""
        self.stopping.set()
        for task in self.tasks:
            task.result()


def restart(cluster: Cluster, peer: Peer, program: Path) -> None:
    peer.stop()
    peer.start(program)
    wait_until("links between all members", cluster.is_healthy)


def refused_join(cluster: Cluster, joiner: Peer, culprit: Peer) -> str:
    """Returns the error of a join that must fail because `culprit` runs the old release."""
    ring = cluster.run("ring")
    result = cluster.attempt("cluster", "join", joiner.address, "--yes")
    require(result.returncode != 0, f"{joiner.name} joined although {culprit.name} runs the old release")
    require(culprit.name in result.stderr or culprit.address in result.stderr, f"{culprit.name} is not named in: {result.stderr}")
    require(cluster.run("ring") == ring, "a refused join changed the ring")
    return result.stderr.strip()


def upgrade(cluster: Cluster, workload: Workload, old: Path, joiner: Peer, has_fixed_ring: bool) -> None:
    first, second, third = cluster.members
    for peer in (first, second):
        restart(cluster, peer, cluster.program)
        workload.report(f"upgraded {peer.name}")
    if has_fixed_ring:
        workload.report(f"a join is refused: {refused_join(cluster, joiner, third)}")
    else:
        cluster.join([joiner])
        workload.report(f"{joiner.name} joined the mixed cluster")
    restart(cluster, first, old)
    workload.report(f"rolled back {first.name}")
    for peer in (third, first):
        restart(cluster, peer, cluster.program)
        workload.report(f"upgraded {peer.name}")


def resize(cluster: Cluster, workload: Workload, joiners: list[Peer]) -> None:
    # Stopping an old peer may leave a write with an unknown outcome. A planned ring change must not.
    errors = len(workload.errors())
    cluster.join([peer for peer in joiners if peer not in cluster.members])
    workload.report(f"grew to {len(cluster.members)} peers")
    # An old client needs one peer that it knows. The other two leave.
    leavers = cluster.members[:2]
    cluster.leave(leavers)
    wait_until("the leavers to exit", lambda: all(peer.has_exited() for peer in leavers))
    workload.report(f"shrank to {len(cluster.members)} peers")
    require(len(workload.errors()) == errors, "requests of old clients failed during a ring change")


def refuse_old_binary(cluster: Cluster, old: Path) -> None:
    founder = cluster.members[0]
    founder.stop()
    require(not founder.try_start(old), "the old release opened a data directory after a ring change")
    print(f"{founder.name} can no longer roll back: {founder.last_log_line()}")
    founder.start(cluster.program)
    wait_until("links between all members", cluster.is_healthy)
    [joiner] = cluster.start_peers(1, old)
    print(f"an old peer cannot join: {refused_join(cluster, joiner, joiner)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--from", dest="release", choices=COMMITS, default="0.3.0", help="the old release (default: %(default)s)")
    release = parser.parse_args().release
    has_fixed_ring = release == FIXED_RING_RELEASE
    old = from_environment("HENGE_OLD") or build_old(COMMITS[release])
    new = from_environment("HENGE") or build("--bin", "henge")
    with temporary_cluster(new) as cluster:
        cluster.form(3, old)
        joiners = cluster.start_peers(3)
        workload = Workload(old, cluster)
        try:
            workload.report(f"formed 3 peers of release {release}")
            upgrade(cluster, workload, old, joiners[0], has_fixed_ring)
            resize(cluster, workload, joiners)
            if release == SAME_FORMAT_RELEASE:
                cluster.run("cluster", "upgrade", "--yes")
                workload.report("required the newest protocol")
            if not has_fixed_ring:
                restart(cluster, cluster.members[0], old)
                workload.report(f"rolled back {cluster.members[0].name} after the ring changes")
        finally:
            workload.stop()
            for error in workload.errors()[-20:]:
                print(f"error: {error}")
        if has_fixed_ring:
            refuse_old_binary(cluster, old)
        for writer in workload.writers:
            for shell in (writer.shell, Shell(new, cluster)):
                writer.verify(shell)
                shell.process.communicate()
        keys = sum(len(writer.allowed) for writer in workload.writers)
        print(f"passed: old and new clients read {keys} keys with R=all; no write lost, delete undone or increment repeated")


if __name__ == "__main__":
    main()
