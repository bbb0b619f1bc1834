"""A cluster of real processes on loopback, for the benchmarks and the tests in Python. Needs Linux."""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# Long enough to catch only hangs. Tests, which move little data, lower it.
TIMEOUT_S = 1200
# Peers must not inherit settings from the shell.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("HENGE_")}


def require(condition: object, failure: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {failure}")


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {description}")
        time.sleep(0.05)


def from_environment(variable: str) -> Path | None:
    """The program that an environment variable names, if it is set."""
    if not (path := os.environ.get(variable)):
        return None
    require(os.path.isfile(path) and os.access(path, os.X_OK), f"{variable}: {path} is not a program")
    return Path(path).resolve()


def build(*target: str) -> Path:
    """Builds one cargo target, and returns its executable."""
    command = ["cargo", "build", "--profile", "dist", "--locked", "--message-format", "json-render-diagnostics", *target]
    output = subprocess.check_output(command, cwd=ROOT, text=True)
    return [Path(path) for line in output.splitlines() if (path := json.loads(line).get("executable"))][-1]


def load_generator(name: str) -> Path:
    """Builds a program of benches/load, unless the environment variable with its name in capitals names one."""
    return from_environment(name.upper()) or build("--manifest-path", "benches/load/Cargo.toml", "--bin", name)


def free_ports() -> Iterator[int]:
    """Ports below the ephemeral range, where no outgoing connection can take one while its peer restarts."""
    # The tests in Rust, which may run at the same time, use those from 10,000 up.
    with ExitStack() as reservations:
        for port in range(8_000 + os.getpid() % 50 * 30, 10_000):
            try:
                # A UDP socket on the same port keeps other processes away from it, also while its peer is down.
                reservations.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield port


class Server:
    """A process with a log, which can be started again after it has ended."""

    def __init__(self, log: Path) -> None:
        self.name = log.stem
        self.log = log
        self.process: subprocess.Popen[bytes] | None = None

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            require(self.process.wait(TIMEOUT_S) == 0, f"{self.name} did not stop cleanly: {self.last_log_line()}")

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None

    def last_log_line(self) -> str:
        return self.log.read_text().strip().rpartition("\n")[2]


class Up(Server):
    """A whole cluster under `henge up`, which also writes certificates and credentials. It inherits the environment."""

    def __init__(self, program: Path, directory: Path, count: int, flags: Sequence[str]) -> None:
        super().__init__(directory / "up.log")
        # The peers must stop even if this process is killed.
        command = ["setpriv", "--pdeathsig", "TERM", str(program), "up", "--json", "--dir", str(directory), "--peers", str(count)]
        listing = directory / "up.jsonl"
        with listing.open("wb") as output, self.log.open("wb") as log:
            self.process = subprocess.Popen([*command, *flags], stdin=subprocess.DEVNULL, stdout=output, stderr=log)

        wait_until("henge up to list its peers", lambda: self.has_exited() or listing.read_text().count("\n") >= count)
        require(not self.has_exited(), f"henge up did not start: {self.log.read_text()}")
        self.peers = [json.loads(line) for line in listing.read_text().splitlines()[:count]]


class Peer(Server):
    def __init__(self, directory: Path, port: int, flags: Sequence[str]) -> None:
        super().__init__(directory.with_suffix(".log"))
        self.directory = directory
        self.address = f"127.0.0.1:{port}"
        self.flags = flags

    def try_start(self, program: Path) -> bool:
        """Returns True once the peer listens, or False if it exits first."""
        command = [str(program), "serve", "--stop-at-eof", "--dir", str(self.directory), "--listen", self.address, *self.flags]
        with self.log.open("ab") as log:
            offset = log.tell()
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=ENVIRONMENT)
        wait_until(f"{self.name} to start", lambda: self.has_exited() or b" ready " in self.log.read_bytes()[offset:])
        return not self.has_exited()

    def start(self, program: Path) -> None:
        require(self.try_start(program), f"{self.name} did not start: {self.last_log_line()}")

    def frontend(self, name: str) -> str:
        """The address of the listener for `http`, `resp` or `s3`."""
        return self.flags[self.flags.index(f"--{name}") + 1]

    def peak_memory(self) -> int:
        """The kernel's high-water mark of resident bytes; 0 after the process has exited."""
        if self.process is None or self.has_exited():
            return 0
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM:"))

    def disk_bytes(self) -> int:
        total = 0
        for path in self.directory.rglob("*"):
            # Compaction deletes files during the walk.
            with suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total


class Cluster:
    def __init__(self, program: Path, directory: Path, flags: Sequence[str] = (), frontends: Sequence[str] = ()) -> None:
        self.program = program
        self.directory = directory
        self.flags = flags
        self.frontends = frontends
        self.ports = free_ports()
        self.started: list[Peer] = []
        self.members: list[Peer] = []

    def start_peer(self, *extra_flags: str, program: Path | None = None) -> Peer:
        """Starts a peer that stands by."""
        flags = [*self.flags, *extra_flags]
        for frontend in self.frontends:
            flags += [f"--{frontend}", f"127.0.0.1:{next(self.ports)}"]

        peer = Peer(self.directory / f"peer-{len(self.started) + 1}", next(self.ports), flags)
        self.started.append(peer)
        peer.start(program or self.program)
        return peer

    def start_peers(self, count: int, program: Path | None = None) -> list[Peer]:
        return [self.start_peer(program=program) for _ in range(count)]

    @property
    def http_addresses(self) -> list[str]:
        return [peer.frontend("http") for peer in self.started]

    @property
    def s3_addresses(self) -> list[str]:
        return [peer.frontend("s3") for peer in self.started]

    def addresses(self) -> str:
        return ",".join(peer.address for peer in self.members)

    def attempt(self, *arguments: str, program: Path | None = None) -> subprocess.CompletedProcess[str]:
        command = [str(program or self.program), "--json", "--peer", self.addresses(), *arguments]
        return subprocess.run(command, input="", capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_S, check=False)

    def run(self, *arguments: str, program: Path | None = None) -> list[Any]:
        """Runs a command that must succeed, and returns its JSON lines."""
        result = self.attempt(*arguments, program=program)
        require(result.returncode == 0, f"henge {' '.join(arguments)}: {result.stderr}{result.stdout[-1000:]}")
        return [json.loads(line) for line in result.stdout.splitlines()]

    def statuses(self) -> list[Any]:
        """The status of each member that responds."""
        return [status for status in map(json.loads, self.attempt("status").stdout.splitlines()) if "links" in status]

    def is_healthy(self) -> bool:
        statuses = self.statuses()
        return len(statuses) == len(self.members) and all(
            sum(link["up"] and link.get("state") == "alive" for link in status["links"]) == len(statuses) - 1 for status in statuses
        )

    def form(self, count: int, program: Path | None = None) -> None:
        self.form_from(self.start_peers(count, program), program=program)

    def form_from(self, peers: Sequence[Peer], *flags: str, program: Path | None = None) -> None:
        self.members = list(peers)
        self.run("form", *flags, *(peer.address for peer in self.members), program=program)
        wait_until("links between all members", self.is_healthy)

    def join(self, joiners: list[Peer]) -> None:
        self.run("cluster", "join", *(peer.address for peer in joiners), "--yes", "--wait")
        self.members = self.members + joiners

    def leave(self, leavers: list[Peer]) -> None:
        self.members = [peer for peer in self.members if peer not in leavers]
        self.run("cluster", "leave", *(peer.name for peer in leavers), "--yes", "--wait")


@contextmanager
def temporary_cluster(program: Path, flags: Sequence[str] = (), *, frontends: Sequence[str] = ()) -> Iterator[Cluster]:
    """An empty cluster under $TMPDIR. Its processes always end; its files are kept after an error."""
    cluster = Cluster(program, Path(tempfile.mkdtemp(prefix="henge-ring-")), flags, frontends)
    try:
        yield cluster
    except BaseException:
        print(f"logs and data are kept in {cluster.directory}", file=sys.stderr)
        raise
    finally:
        for peer in cluster.started:
            peer.kill()
    shutil.rmtree(cluster.directory)
