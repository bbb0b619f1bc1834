"""The stores under test. Each is a cluster of real processes on loopback."""

from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from peers import require, wait_until
from programs import (
    KVROCKS_SERVER,
    THIS_BUILD,
    VALKEY_SERVER,
    Program,
    children,
    output_of,
    serve,
)

# The distance between the base ports of two systems, and so the most nodes that one can have.
PORTS_PER_SYSTEM = 10
# From a peer's native port to its Redis ports, as `henge up` assigns them.
RESP_PORT_OFFSET = 200
SERIAL_PORT_OFFSET = 400


@dataclass
class Deployment:
    """How to reach a running system."""

    directory: Path
    # Of all nodes.
    pids: list[int]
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
    # True if even a load that is meant for the first node goes to all that accept writes.
    spreads_clients: bool = field(default=False, kw_only=True)

    def launcher(self, directory: Path) -> list[str]:
        """The command under which the servers run, if any."""
        return []

    @abstractmethod
    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        """Returns once all nodes replicate. Node i, from 1, listens at `base_port` + i."""


@dataclass(frozen=True)
class Henge(System):
    """`henge up`, whose defaults are N=3, R=W=2 and `--sync always`."""

    program: Program = THIS_BUILD
    peers: int = 3
    flags: str = ""
    port_offset: int = RESP_PORT_OFFSET

    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        data = directory / "data"
        command = [self.program.find(), "up", "--peers", str(self.peers), "--base-port", str(base_port), "--dir", str(data)]
        command += self.flags.split()
        pid = serve(self.launcher(directory) + command, directory / "log", "The cluster is", cleanup)

        first_port = base_port + 1
        resp_ports = [first_port + self.port_offset + index for index in range(self.peers)]
        deployment = Deployment(directory, children(pid), resp_ports, f"127.0.0.1:{first_port}")

        if "--tls" in command:
            ca = data / "tls/ca.pem"
            token = data / "admin.token"
            deployment.native_flags = ["--tls-ca", str(ca), "--token-file", str(token)]
            deployment.resp_flags = ["--tls", "--cacert", str(ca), "-a", token.read_text().strip()]
        return deployment


@dataclass(frozen=True)
class PrimaryWithReplicas(System):
    """A primary that replicates asynchronously to two other nodes."""

    @abstractmethod
    def settings(self) -> dict[str, str]: ...

    def replication_port(self, primary: int, cleanup: ExitStack) -> int:
        """The port through which the replicas reach the primary."""
        return primary

    def start(self, directory: Path, base_port: int, cleanup: ExitStack) -> Deployment:
        def start_node(port: int) -> int:
            data = directory / str(port)
            data.mkdir()

            command = [self.program.find(), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(data)]
            for name, value in self.settings().items():
                command += [f"--{name}", value]
            return serve(self.launcher(data) + command, data / "log", "Ready to accept connections", cleanup)

        primary = base_port + 1
        replicas = [primary + 1, primary + 2]
        pids = [start_node(port) for port in (primary, *replicas)]

        source = self.replication_port(primary, cleanup)
        for port in replicas:
            reply = output_of("redis-cli", "-p", port, "slaveof", "127.0.0.1", source)
            require(reply == "OK", f"a node of {self.name} refused to replicate: {reply}")
        wait_until(f"the replicas of {self.name}", lambda: all(map(is_replicating, replicas)))
        return Deployment(directory, pids, [primary])


@dataclass(frozen=True)
class Redis(PrimaryWithReplicas):
    """Valkey or Redis, with an append-only file at each node."""

    program: Program = VALKEY_SERVER
    appendfsync: str = "always"

    def settings(self) -> dict[str, str]:
        return {"appendonly": "yes", "appendfsync": self.appendfsync, "save": "", "repl-diskless-sync-delay": "0"}


@dataclass(frozen=True)
class Kvrocks(PrimaryWithReplicas):
    """Kvrocks, with synced writes at each node."""

    program: Program = KVROCKS_SERVER

    def settings(self) -> dict[str, str]:
        return {
            "log-dir": "stdout",
            "rocksdb.write_options.sync": "yes",
            # One for each client. A worker blocks during a write, so with the default only eight writes can share a sync.
            "workers": "50",
            # Without this, a replica syncs each write separately.
            "replication-group-sync": "yes",
            # Without this, each script takes a global lock.
            "lua-strict-key-accessing": "yes",
        }


def is_replicating(port: int) -> bool:
    return "master_link_status:up" in output_of("redis-cli", "-p", port, "info", "replication")
