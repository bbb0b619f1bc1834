"""Peers with a serial port. `benches/ring/peers.py` starts them."""

import re
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from processes import DEADLINE_SECONDS, Failure, log_tail, running, until

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches/ring"))

import peers

peers.TIMEOUT_S = DEADLINE_SECONDS

# Continues when standard input ends, so that even a killed driver leaves no frozen peer behind.
FREEZE = 'kill -STOP "$0"; echo; read -r _; kill -CONT "$0"'


class Peer:
    """A started peer. Like a `Process`, it fails the test if it exits by itself."""

    def __init__(self, binary: Path, server: peers.Peer) -> None:
        self.binary = binary
        self.server = server
        self.name = server.name
        self.address = server.address
        self.serial_port = int(server.frontend("resp-serial").rpartition(":")[2])
        self.watch()

    def watch(self) -> None:
        running.append(self)
        until(f"a response from {self.name}", lambda: self.ask("PING"), [self])

    def start(self) -> None:
        self.server.start(self.binary)
        self.watch()

    def stop(self) -> None:
        self.server.stop()
        running.remove(self)

    def kill(self) -> None:
        self.server.kill()
        running.remove(self)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        command = ["sh", "-c", FREEZE, str(self.server.process.pid)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as freezer:
            freezer.stdout.readline()
            yield

    def check(self) -> None:
        if self.server.has_exited():
            raise Failure(f"{self.name} exited with status {self.server.process.returncode}", [self])

    def log_tail(self) -> str:
        return log_tail(self.server.log)

    def ask(self, command):
        """The unparsed reply, which is empty if the peer refuses or closes the connection."""
        try:
            with socket.create_connection(("127.0.0.1", self.serial_port), DEADLINE_SECONDS) as connection:
                connection.sendall(f"{command}\r\nQUIT\r\n".encode())
                return connection.makefile().read()
        except ConnectionError:
            return ""

    def databases_in_use(self):
        """Omits database 0, which has only the driver's connections and those to sentinels."""
        at_this_peer = rf" laddr=\S+:{self.serial_port} .* db=(\d+)"
        return {int(number) for number in re.findall(at_this_peer, self.ask("CLIENT LIST"))} - {0}

    def evicted_keys(self) -> int:
        return int(re.findall(r"^evicted_keys:(\d+)", self.ask("INFO"), re.MULTILINE)[0])

    def is_ready(self):
        if "mymaster" not in self.ask("SENTINEL MASTERS"):
            return False

        status = subprocess.run([self.binary, "status", "--peer", self.address], capture_output=True, text=True, check=False)
        return "Health: OK" in status.stdout


class Cluster:
    def __init__(self, binary: Path, directory: Path, flags: Sequence[str] = ()) -> None:
        self.directory = directory
        self.servers = peers.Cluster(binary, directory, flags, frontends=["resp-serial"])
        self.peers = [Peer(binary, server) for server in self.servers.start_peers(3)]

        # With few partitions, a join is cheap in a debug build.
        self.servers.form_from(self.servers.started, "--partitions", "16")
        self.wait_until_ready()

    def join(self) -> None:
        peer = Peer(self.servers.program, self.servers.start_peer())
        self.peers.append(peer)
        self.servers.join([peer.server])
        self.wait_until_ready()

    def wait_until_ready(self):
        for peer in self.peers:
            until(f"{peer.name} to be ready", peer.is_ready, [peer])
