"""The stores under test. Each is a cluster of real processes on loopback."""

from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from peers import wait_until
from programs import THIS_BUILD, VALKEY_SERVER, Program, output_of, serve

# The distance between the base ports of two systems, and so the most nodes that one can have.
PORTS_PER_SYSTEM = 10
# From a peer's native port to its Redis port, as `henge up` assigns them.
RESP_PORT_OFFSET = 200


@dataclass
class Deployment:
    """How to reach a running system."""

    # Of `henge up`, or of the primary.
    pid: int
    # Of the nodes that accept writes.
    resp_ports: list[int]
    # Of the first peer, if the system is henge.
    native_address: str | None = None
    # TLS and credentials, for Redis's tools and for `henge bench`.
    resp_flags: list[str] = field(default_factory=list)
    native_flags: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class System(ABC):
    name: str
    program: Program

    @abstractmethod
    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        """Returns once all nodes replicate. Node i, from 1, listens at `base_port` + i."""


@dataclass(frozen=True)
class Henge(System):
    """`henge up`, whose defaults are N=3, R=W=2 and `--sync always`."""

    program: Program = THIS_BUILD
    peers: int = 3
    flags: str = ""

    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        data = directory / "data"
        command = [self.program.find(), "up", "--peers", str(self.peers), "--base-port", str(base_port), "--dir", str(data)]
        command += self.flags.split()
        pid = serve(command, directory / "log", "The cluster is", cleanup)

        first_port = base_port + 1
        resp_ports = [first_port + RESP_PORT_OFFSET + index for index in range(self.peers)]
        deployment = Deployment(pid, resp_ports, f"127.0.0.1:{first_port}")

        if "--tls" in command:
            ca = data / "tls/ca.pem"
            token = data / "admin.token"
            deployment.native_flags = ["--tls-ca", str(ca), "--token-file", str(token)]
            deployment.resp_flags = ["--tls", "--cacert", str(ca), "-a", token.read_text().strip()]
        return deployment


@dataclass(frozen=True)
class Redis(System):
    """A Valkey or Redis primary with two replicas, each with an append-only file."""

    program: Program = VALKEY_SERVER
    appendfsync: str = "always"

    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        def start_node(port: int, *role: str) -> int:
            data = directory / str(port)
            data.mkdir()

            command = [self.program.find(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(data)]
            command += ["--appendonly", "yes", "--appendfsync", self.appendfsync, "--save", ""]
            command += ["--repl-diskless-sync-delay", "0", *role]
            return serve(command, data / "log", "Ready to accept connections", cleanup)

        primary = base_port + 1
        replicas = [primary + 1, primary + 2]
        pid = start_node(primary)
        for port in replicas:
            start_node(port, "--replicaof", "127.0.0.1", str(primary))

        wait_until(f"the replicas of {self.name}", lambda: online_replicas(primary) == len(replicas))
        return Deployment(pid, [primary])


def online_replicas(port: int) -> int:
    return output_of("redis-cli", "-p", port, "info", "replication").count("state=online")
