"""Systems whose syncs and round trips between nodes each take 2 ms more, as across zones with network disks."""

import socket
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

from programs import output_of
from systems import Henge, Redis

ONE_WAY_MS = 1
SLOW_SYNC = """
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    usleep(2000);
    return syscall(SYS_fdatasync, file);
}
"""


@dataclass(frozen=True)
class DelayedHenge(Henge):
    flags: str = f"--zones 3 --zone-delay {ONE_WAY_MS}ms"

    def launcher(self, directory: Path) -> list[str]:
        return with_slow_sync(directory)


@dataclass(frozen=True)
class DelayedRedis(Redis):
    def launcher(self, directory: Path) -> list[str]:
        return with_slow_sync(directory)

    def replication_port(self, primary: int, cleanup: ExitStack) -> int:
        listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        Thread(target=relay, args=(listener, primary), daemon=True).start()
        return int(listener.getsockname()[1])


def with_slow_sync(directory: Path) -> list[str]:
    """The launcher for a dynamically linked server."""
    source = directory / "slow_sync.c"
    library = source.with_suffix(".so")
    source.write_text(SLOW_SYNC)
    output_of("cc", "-shared", "-fPIC", source, "-o", library)
    return ["env", f"LD_PRELOAD={library}"]


def relay(listener: socket.socket, port: int) -> None:
    with suppress(OSError):
        while True:
            replica, _ = listener.accept()
            primary = socket.create_connection(("127.0.0.1", port))
            forward(replica, primary)
            forward(primary, replica)


def forward(source: socket.socket, sink: socket.socket) -> None:
    """Passes data on after the delay. Receiving has its own thread, so that the delays of successive messages overlap."""
    in_transit: SimpleQueue[tuple[float, bytes]] = SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                in_transit.put((time.monotonic() + ONE_WAY_MS / 1000, data))

    def send() -> None:
        with suppress(OSError):
            while True:
                due, data = in_transit.get()
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(data)

    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for task in (receive, send):
        Thread(target=task, daemon=True).start()
