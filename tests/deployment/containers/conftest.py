"""Fixtures. tests/deployment/files.rs runs these tests as root of new user, network, mount and process namespaces."""

import itertools
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from engine import Engine

SUBNETS = itertools.count(1)


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    assert os.getpid() == 1, "these tests change the network and /etc/hosts; run them with `cargo test deployment`"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    engine = Engine(tmp_path, next(SUBNETS))
    yield engine
    for container in engine.containers:
        container.kill()
        print(f"{container.hostname}:\n{container.log()}")
