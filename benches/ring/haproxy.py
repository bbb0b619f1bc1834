"""HAProxy with the unedited docs/deploy/haproxy.cfg, in front of a cluster on loopback."""

import csv
import http.client
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager

from peers import ROOT, TIMEOUT_S, Cluster, Server, require, wait_until

CONFIGURATION = ROOT / "docs/deploy/haproxy.cfg"
# Each port's name in that file, and its option of `henge serve`.
FRONTENDS = {"serial": "resp-serial", "sharded": "resp", "s3": "s3", "http": "http"}


def get(address: str, path: str) -> tuple[int, str]:
    """The status and the body of a response."""
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


class Proxy(Server):
    def __init__(self, cluster: Cluster, settings: Mapping[str, str]) -> None:
        super().__init__(cluster.directory / "haproxy.log")
        self.ports = {name: next(cluster.ports) for name in [*FRONTENDS, "stats"]}

        self.variables = {f"LISTEN_{name.upper()}": self.address(name) for name in self.ports}
        self.variables.update(settings, PATH=f"{os.environ['PATH']}:/usr/sbin")
        for number, peer in enumerate(cluster.members, 1):
            self.variables[f"PEER_{number}"] = "127.0.0.1"
            for name, option in FRONTENDS.items():
                self.variables[f"PEER_{number}_{name.upper()}"] = peer.frontend(option).rpartition(":")[2]
        self.start()

    def start(self, *options: str) -> None:
        # HAProxy must stop even if this process is killed.
        command = ["setpriv", "--pdeathsig", "KILL", "haproxy", "-db", "-f", str(CONFIGURATION), *options]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.variables)

    def reload(self) -> subprocess.Popen[bytes]:
        """Hands the addresses to a new process. Returns the old one, once that only serves its open connections."""
        old = self.process
        assert old
        self.start("-sf", str(old.pid))
        wait_until("the old process to stop listening", lambda: "Proxy henge-stats stopped" in self.log.read_text())
        return old

    def address(self, port: str) -> str:
        return f"127.0.0.1:{self.ports[port]}"

    def ready_peers(self, port: str) -> set[str]:
        """The names of the peers that HAProxy has checked and uses, also if they have failed a first check."""
        return {row["svname"] for row in self.servers(port) if row["status"].startswith("UP") and "INI" not in row["check_status"]}

    def connected_peers(self, port: str) -> set[str]:
        """The names of the peers that have a client's connection."""
        return {row["svname"] for row in self.servers(port) if row["scur"] != "0"}

    def servers(self, port: str) -> list[dict[str, str]]:
        """The peers' rows of the status page. Empty until HAProxy listens."""
        require(not self.has_exited(), f"HAProxy has exited: {self.log.read_text()}")
        try:
            _, table = get(self.address("stats"), "/;csv")
        except ConnectionRefusedError:
            return []
        rows = csv.DictReader(table.splitlines())
        return [row for row in rows if row["# pxname"] == f"henge-{port}" and row["svname"].startswith("peer-")]

    def wait_for(self, names: set[str]) -> None:
        """Waits until exactly these peers are ready at every port."""
        wait_until(f"HAProxy to use {sorted(names)}", lambda: all(self.ready_peers(port) == names for port in FRONTENDS))


@contextmanager
def haproxy(cluster: Cluster, **settings: str) -> Iterator[Proxy]:
    """A proxy at which all members are ready. They must have all of `FRONTENDS`. `settings` are further variables of the file."""
    proxy = Proxy(cluster, settings)
    try:
        proxy.wait_for({peer.name for peer in cluster.members})
        yield proxy
    finally:
        proxy.kill()
