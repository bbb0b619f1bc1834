"""Fixtures: an environment without the user's settings, one cluster per scheme, and a bucket per test."""

import itertools
import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import peers
import pytest

pytest.register_assert_rewrite("cluster")

from cluster import CHUNKED_BYTES, PEERS, TIMEOUT_SECONDS, Cluster, data, run

SCHEMES = ["http", "https"]
BUCKET_NUMBERS = itertools.count()

peers.TIMEOUT_S = TIMEOUT_SECONDS


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--henge", type=Path, default="target/debug/henge", help="the program under test")
    parser.addoption("--first-port", type=int, default=17500, help="the first of 307 free ports")


@pytest.fixture(scope="session")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hides the user's credentials, profiles and proxies from all clients, and turns their metadata lookups off."""
    with pytest.MonkeyPatch.context() as patch:
        for name in set(os.environ) - {"PATH", "HENGE_FRONTEND_THREADS", "PYTEST_CURRENT_TEST"}:
            patch.delenv(name)
        patch.setenv("HOME", str(tmp_path_factory.mktemp("home")))
        patch.setenv("LC_ALL", "C.UTF-8")
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield


@pytest.fixture(scope="session", params=SCHEMES)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, environment: None) -> Iterator[Cluster]:
    scheme, option = request.param, request.config.getoption
    base_port = option("--first-port") + PEERS * SCHEMES.index(scheme)
    cluster = Cluster(option("--henge"), tmp_path_factory.mktemp(scheme), base_port, scheme)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="session")
def clients(cluster: Cluster) -> list[Any]:
    """A boto3 client for each peer."""
    return [cluster.client(peer) for peer in range(PEERS)]


@pytest.fixture(scope="session")
def s3(clients: list[Any]) -> Any:
    return clients[0]


@pytest.fixture
def bucket_name() -> str:
    return f"bucket-{next(BUCKET_NUMBERS)}"


@pytest.fixture
def bucket(s3: Any, bucket_name: str) -> str:
    s3.create_bucket(Bucket=bucket_name)
    return bucket_name


@pytest.fixture
def mc(cluster: Cluster) -> Callable[..., str]:
    """Has the alias `henge` for the first peer, and `second` and `third` for the others."""
    variables = {"MC_UPDATE": "off", "MINIO_UPDATE": "off"} | ({"SSL_CERT_FILE": cluster.ca} if cluster.ca else {})
    command = partial(run, "mcli", variables=variables)
    for alias, endpoint in zip(["henge", "second", "third"], cluster.endpoints, strict=True):
        command("alias", "set", alias, endpoint, cluster.access_key, cluster.secret_key)
    return command


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A directory of files to upload."""
    files = {
        "empty": b"",
        "plain.txt": b"plain",
        "a b+c&d=%41.txt": b"awkward",
        "sub/日本語/ü": b"deep",
        "sub/big": data(CHUNKED_BYTES),
    }
    for name, content in files.items():
        path = tmp_path / "tree" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        # Objects have whole seconds, so a file from the second of its upload would look newer than its object.
        os.utime(path, (1_500_000_000, 1_500_000_000))
    return tmp_path / "tree"
