"""A client with one Redis address, whose peer fails."""

import subprocess
from collections.abc import Sequence

from engine import TIMEOUT_S, Container, output, run, until

SERIAL_PORT = 7801


def survive_signal(redis_cli: Sequence[str], peers: Sequence[Container], number: int) -> Container:
    """Signals the peer of a blocked worker, and returns it. The worker must be disconnected, and the address must keep working."""
    assert output(*redis_cli, "LPUSH", "mail", "before") == "1"

    # The worker has no timeout, so only the proxy can end its wait at a frozen peer.
    worker = subprocess.Popen([*redis_cli, "BLPOP", "idle", "0"], stderr=subprocess.PIPE, text=True)
    until("the worker to block", lambda: "blocked_clients:1" in run(*redis_cli, "INFO", "clients").stdout)
    (victim,) = (peer for peer in peers if peer.has_client(SERIAL_PORT))

    victim.signal(number)
    assert "Error: " in worker.communicate(timeout=TIMEOUT_S)[1]

    until("another peer", lambda: run(*redis_cli, "LLEN", "mail").stdout.strip().isdigit())
    assert output(*redis_cli, "LPUSH", "mail", "after") == "2"
    assert output(*redis_cli, "RPOP", "mail", "2").split() == ["before", "after"]
    return victim
