"""An etcd cluster on loopback. It has the default settings, and so syncs its log before every reply to a write."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

from peers import require, wait_until

# Members must not inherit settings or proxies from the shell.
ENVIRONMENT = {"PATH": os.environ["PATH"]}


def is_healthy(address: str, process: subprocess.Popen[bytes]) -> bool:
    require(process.poll() is None, f"the etcd member at {address} exited; see its log")
    try:
        with closing(HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().status == HTTPStatus.OK
    except OSError:
        return False


@contextmanager
def etcd_cluster(program: str, count: int, directory: Path, ports: Iterator[int]) -> Iterator[list[str]]:
    """Yields the client addresses once there is a leader. The processes always end."""
    peer_urls = {f"etcd-{number + 1}": f"http://127.0.0.1:{next(ports)}" for number in range(count)}
    processes = {}
    with ExitStack() as cleanup:
        for name, peer_url in peer_urls.items():
            address = f"127.0.0.1:{next(ports)}"
            command = [
                program,
                f"--name={name}",
                f"--data-dir={directory / name}",
                f"--listen-client-urls=http://{address}",
                f"--advertise-client-urls=http://{address}",
                f"--listen-peer-urls={peer_url}",
                f"--initial-advertise-peer-urls={peer_url}",
                f"--initial-cluster={','.join(map('='.join, peer_urls.items()))}",
                "--logger=zap",
                "--log-level=error",
            ]
            with (directory / f"{name}.log").open("wb") as log:
                processes[address] = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT))
            cleanup.callback(processes[address].kill)
        wait_until("etcd to elect a leader", lambda: all(is_healthy(*member) for member in processes.items()))
        yield list(processes)
