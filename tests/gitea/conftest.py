"""Fixtures. tests/gitea.rs runs the test in new network and process namespaces."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import peers
import pytest
from gitea import TIMEOUT_SECONDS, Gitea
from haproxy import FRONTENDS, Proxy, haproxy
from webhooks import Receiver

peers.TIMEOUT_S = TIMEOUT_SECONDS


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--henge", type=Path, help="the program under test")
    parser.addoption("--gitea", type=Path, help="Gitea's program")


@pytest.fixture(autouse=True)
def loopback() -> None:
    assert os.getpid() == 1, "this test needs a network of its own; run it with `cargo test gitea`"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@pytest.fixture
def cluster(pytestconfig: pytest.Config) -> Iterator[peers.Cluster]:
    program = pytestconfig.getoption("--henge").resolve()
    with peers.temporary_cluster(program, ["--require-token", "--insecure"], frontends=list(FRONTENDS.values())) as cluster:
        cluster.form_from(cluster.start_peers(3), "--partitions", "16")
        yield cluster
        for peer in cluster.members:
            print(f"{peer.name}:\n{peer.log.read_text()}")


@pytest.fixture
def proxy(cluster: peers.Cluster) -> Iterator[Proxy]:
    with haproxy(cluster) as proxy:
        yield proxy
        print(f"haproxy:\n{proxy.log.read_text()}")


@pytest.fixture
def gitea(pytestconfig: pytest.Config, cluster: peers.Cluster, proxy: Proxy) -> Iterator[Gitea]:
    # Gitea's user may be unable to enter pytest's own temporary directory.
    with tempfile.TemporaryDirectory(prefix="henge-gitea-") as directory:
        gitea = Gitea(Path(directory), proxy.ports)
        gitea.configure(cluster)
        try:
            gitea.start(pytestconfig.getoption("--gitea"))
            yield gitea
        finally:
            gitea.kill()
            print(f"gitea:\n{gitea.log.read_text()[-20_000:]}")


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with Receiver() as receiver:
        yield receiver
        receiver.shutdown()
