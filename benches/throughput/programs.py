"""Finds and runs the servers and tools of a comparison."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from peers import ENVIRONMENT, ROOT, require, wait_until

# Longer than `henge up` waits for its peers.
STOP_TIMEOUT_S = 30


@dataclass(frozen=True)
class Program:
    """The executable that an environment variable names, or else the first default that exists."""

    variable: str
    defaults: tuple[str, ...]
    advice: str

    def is_chosen(self) -> bool:
        return bool(os.environ.get(self.variable))

    def find(self) -> str:
        chosen = os.environ.get(self.variable)
        for candidate in [chosen] if chosen else self.defaults:
            # Links stay unresolved: Debian's redis-server is one, and chooses its role by its name.
            if path := shutil.which(candidate):
                return path

        require(not chosen, f"{self.variable}: {chosen} is not a program")
        sys.exit(f"FAILED: {self.variable} is not set; {self.advice}")


THIS_BUILD = Program("HENGE", (str(ROOT / "target/dist/henge"),), "set it, or run cargo build --profile dist")
OTHER_BUILD = Program("BASELINE", (), "set it to the build of henge to compare with")
VALKEY_SERVER = Program("SERVER", ("valkey-server", "redis-server"), "set it, or install valkey-server")
REDIS_SERVER = Program("SERVER", ("redis-server",), "set it, or install redis-server")
KVROCKS_SERVER = Program("KVROCKS", ("kvrocks",), "set it, or install Kvrocks 2.14+ (conda-forge: kvrocks)")


def output_of(program: str, *arguments: object) -> str:
    """Runs a command that must succeed."""
    require(shutil.which(program), f"{program} is not on PATH; install it")
    result = subprocess.run([program, *map(str, arguments)], capture_output=True, text=True, env=ENVIRONMENT, check=False)
    require(result.returncode == 0, f"{program} exited with {result.returncode}: {result.stderr}{result.stdout}")
    return result.stdout.strip()


def serve(command: list[str], log: Path, ready_text: str, cleanup: ExitStack) -> int:
    """Starts a server that runs until `cleanup` closes, and returns its process id once it is ready."""
    with log.open("wb") as file:
        process = cleanup.enter_context(subprocess.Popen(command, stdout=file, stderr=file, env=ENVIRONMENT))
    cleanup.callback(stop, process)

    # An open port would prove nothing: it may belong to another server, whose data the load would overwrite.
    wait_until(f"{command[0]} to start", lambda: process.poll() is not None or ready_text.encode() in log.read_bytes())
    require(process.poll() is None, f"{command[0]} did not start:\n{log.read_text(errors='replace')}")
    return process.pid


def children(pid: int) -> list[int]:
    return [int(child) for child in output_of("pgrep", "-P", pid).split()]


def thread_microseconds(pid: int) -> dict[int, float]:
    """The scheduler time of each thread of a process. Needs Linux."""
    times = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        # A thread may exit during the walk.
        with suppress(FileNotFoundError, ProcessLookupError):
            times[int(thread.name)] = int((thread / "schedstat").read_text().split()[0]) / 1000
    return times


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        # A Redis replica refuses SIGTERM while it writes its first append-only file.
        process.kill()
