"""A Garage cluster on loopback, with a replica on every node."""

import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from peers import TIMEOUT_S, require, wait_until
from transfer import Endpoint

BUCKET = "bench"
# Nodes must not inherit settings from the shell.
ENVIRONMENT = {"PATH": os.environ["PATH"], "RUST_LOG": "warn"}
CONFIG = """\
metadata_dir = "{directory}/meta"
data_dir = "{directory}/data"
replication_factor = {replicas}
{settings}
rpc_secret = "{secret}"
rpc_bind_addr = "{rpc}"
rpc_public_addr = "{rpc}"

[s3_api]
s3_region = "garage"
api_bind_addr = "{s3}"
"""
# By default Garage syncs neither data nor metadata. The block size is the one that its manual recommends for large files on a fast
# network. The number of concurrent block writes lies in the recommended ranges for both NVMe and spinning disks.
SYNCED_AND_TUNED = """\
metadata_fsync = true
data_fsync = true
compression_level = "none"
block_size = "10MiB"
block_max_concurrent_writes_per_request = 10
"""


class Node:
    def __init__(self, program: str, directory: Path, ports: Iterator[int], replicas: int, secret: str, settings: str) -> None:
        rpc, self.s3 = (f"127.0.0.1:{next(ports)}" for _ in range(2))
        config = directory.with_suffix(".toml")
        text = CONFIG.format(directory=directory, replicas=replicas, secret=secret, rpc=rpc, s3=self.s3, settings=settings)
        config.write_text(text)
        self.command = [program, "--config", str(config)]
        with directory.with_suffix(".log").open("wb") as log:
            self.process = subprocess.Popen([*self.command, "server"], stdout=log, stderr=log, env=ENVIRONMENT)

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        require(self.process.poll() is None, f"the Garage node at {self.s3} exited; see its log")
        command = [*self.command, *arguments]
        return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_S, check=False)

    def run(self, *arguments: str) -> str:
        result = self.attempt(*arguments)
        require(result.returncode == 0, f"garage {' '.join(arguments)}: {result.stderr}")
        return result.stdout.strip()

    def wait_for(self, *arguments: str) -> None:
        wait_until(f"garage {' '.join(arguments)} to succeed", lambda: self.attempt(*arguments).returncode == 0)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def form(nodes: list[Node]) -> None:
    for number, node in enumerate(nodes):
        node.wait_for("status")
        address = node.run("node", "id", "--quiet")
        for earlier in nodes[:number]:
            earlier.run("node", "connect", address)
        nodes[0].wait_for("layout", "assign", "--zone", f"zone-{number}", "--capacity", "1T", address.partition("@")[0])
    nodes[0].run("layout", "apply", "--version", "1")
    for node in nodes:
        node.wait_for("bucket", "list")


def create_bucket(node: Node) -> Endpoint:
    key, secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
    node.run("key", "import", "--yes", key, secret)
    node.run("bucket", "create", BUCKET)
    node.run("bucket", "allow", "--read", "--write", "--key", key, BUCKET)
    return Endpoint.of_bucket(f"http://{node.s3}/{BUCKET}", "garage", key, secret)


@contextmanager
def garage_cluster(program: str, count: int, directory: Path, ports: Iterator[int], settings: str) -> Iterator[Endpoint]:
    """Yields an empty bucket. `settings` are lines of TOML. The processes always end."""
    directory.mkdir()
    nodes, secret = [], secrets.token_hex(32)
    with ExitStack() as cleanup:
        for number in range(count):
            nodes.append(Node(program, directory / f"garage-{number + 1}", ports, count, secret, settings))
            cleanup.callback(nodes[-1].kill)
        form(nodes)
        yield create_bucket(nodes[0])
