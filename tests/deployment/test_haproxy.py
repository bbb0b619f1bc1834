"""docs/deploy/haproxy.cfg with a real HAProxy. Runs in a new network namespace, with the program that HENGE names."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import peers
import pytest
from disturbances import dropping, links_between, pid_of, prepare_network, stuttering
from haproxy import FRONTENDS, Proxy, get, haproxy
from job_queue import Caller, JobQueue
from peers import Cluster, Peer, temporary_cluster, wait_until

peers.TIMEOUT_S = 120


@pytest.fixture(scope="module", autouse=True)
def network() -> None:
    prepare_network()


@contextmanager
def proxied_cluster(size: int, **settings: str) -> Iterator[tuple[Cluster, Proxy]]:
    with temporary_cluster(Path(os.environ["HENGE"]), frontends=list(FRONTENDS.values())) as cluster:
        cluster.form(size)
        with haproxy(cluster, **settings) as proxy:
            yield cluster, proxy


def peer_in_use(cluster: Cluster, proxy: Proxy) -> Peer:
    names: set[str] = set()

    def has_connection() -> bool:
        names.update(proxy.connected_peers("serial"))
        return bool(names)

    wait_until("a connection", has_connection)
    return next(peer for peer in cluster.members if peer.name in names)


def assert_served_by(proxy: Proxy, survivors: list[Peer]) -> None:
    """Each address leads to the right port of a surviving peer."""
    proxy.wait_for({peer.name for peer in survivors})
    for port in ("serial", "sharded"):
        [info] = Caller(proxy.ports[port]).call("INFO", "server")
        numbers = [peer.frontend(FRONTENDS[port]).rpartition(":")[2] for peer in survivors]
        assert any(f"tcp_port:{number}\r\n" in info.decode() for number in numbers)
    assert get(proxy.address("s3"), "/minio/health/live") == (200, "")
    assert get(proxy.address("http"), "/healthz") == (200, "ok\n")


def test_no_acknowledged_job_is_lost_when_the_peer_in_use_is_killed_frozen_or_cut_off() -> None:
    with proxied_cluster(3) as (cluster, proxy), JobQueue(proxy.ports["serial"]) as queue:

        def others(victim: Peer) -> list[Peer]:
            return [peer for peer in cluster.members if peer is not victim]

        def assert_works_with(members: list[Peer]) -> None:
            assert_served_by(proxy, members)
            queue.wait_for_progress()

        # Only HAProxy can move these clients away from a peer that keeps its connections open.
        victim = peer_in_use(cluster, proxy)
        with dropping(links_between(victim, others(victim))):
            assert_works_with(others(victim))
        assert_works_with(cluster.members)

        victim = peer_in_use(cluster, proxy)
        os.kill(pid_of(victim), signal.SIGSTOP)
        assert_works_with(others(victim))
        os.kill(pid_of(victim), signal.SIGCONT)
        assert_works_with(cluster.members)

        victim = peer_in_use(cluster, proxy)
        victim.kill()
        assert_works_with(others(victim))

        jobs = list(queue.acknowledged)
        wait_until("every acknowledged job", lambda: not queue.missing(jobs))


def test_clients_leave_a_peer_that_stutters() -> None:
    with proxied_cluster(3) as (cluster, proxy), JobQueue(proxy.ports["serial"]) as queue:
        victim = peer_in_use(cluster, proxy)
        with stuttering(victim):
            wait_until("the clients to move", lambda: victim.name not in proxy.connected_peers("serial"))
            assert_served_by(proxy, [peer for peer in cluster.members if peer is not victim])
            queue.wait_for_progress()

            # HAProxy has cut no connection.
            for port in FRONTENDS:
                assert [row["status"] for row in proxy.servers(port) if row["svname"] == victim.name] == ["NOLB"]

        # The clients stay where they are when the peer returns.
        proxy.wait_for({peer.name for peer in cluster.members})
        newcomer = Caller(proxy.ports["serial"])
        assert newcomer.call("PING")
        assert len(proxy.connected_peers("serial") - {victim.name}) == len(proxy.connected_peers("serial")) == 1

        jobs = list(queue.acknowledged)
        wait_until("every acknowledged job", lambda: not queue.missing(jobs))
        # A push without a reply has not run, and no job has come twice.
        assert [job for job in queue.received if job <= jobs[-1]] == jobs


def test_clients_from_before_a_reload_leave_a_frozen_peer() -> None:
    settings = {} if "HENGE_LONG" in os.environ else {"STOP_AFTER": "2s"}
    with proxied_cluster(3, **settings) as (cluster, proxy), JobQueue(proxy.ports["serial"]) as queue:
        victim = peer_in_use(cluster, proxy)
        old = proxy.reload()
        os.kill(pid_of(victim), signal.SIGSTOP)

        queue.wait_for_progress()
        wait_until("the old process to end", lambda: old.poll() is not None)


def test_every_port_is_served_while_two_of_five_peers_are_down() -> None:
    with proxied_cluster(5) as (cluster, proxy):
        survivors = cluster.members[2:]
        for peer in cluster.members[:2]:
            peer.kill()

        wait_until("/readyz to fail", lambda: all(get(peer.frontend("http"), "/readyz")[0] == 503 for peer in survivors))
        assert_served_by(proxy, survivors)

        # Some keys have lost two of their three owners, but most have not.
        client = Caller(proxy.ports["sharded"])
        assert any(client.call("SET", f"key:{number}", "value") == [b"+OK"] for number in range(50))
