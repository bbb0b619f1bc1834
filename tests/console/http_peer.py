"""HTTP access to real peers from outside the browser."""

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import requests
from peers import ENVIRONMENT, Cluster, Peer

TIMEOUT_SECONDS = 60


class HttpPeer(Peer):
    def __init__(self, program: Path, directory: Path, ports: Iterator[int], *options: str) -> None:
        super().__init__(directory, next(ports), ["--http", f"127.0.0.1:{next(ports)}", "--sync", "never", *options])
        self.program = program
        self.url = f"http://{self.frontend('http')}"
        self.start(program)

    def request(self, method: str, path: str, **options: Any) -> requests.Response:
        with requests.Session() as session:
            session.trust_env = False
            return session.request(method, self.url + path, timeout=TIMEOUT_SECONDS, **options)

    def get(self, path: str) -> requests.Response:
        return self.request("GET", path)

    def put(self, path: str, data: str | bytes, content_type: str = "application/json", context: str | None = None) -> None:
        body = data.encode() if isinstance(data, str) else data
        self.request("PUT", path, data=body, headers={"Content-Type": content_type, "Henge-Context": context}).raise_for_status()

    def context(self, path: str) -> str:
        return self.request("HEAD", path).headers["Henge-Context"]

    def put_all(self, *entries: dict[str, Any]) -> None:
        results = self.request("POST", "/batch/put", json={"entries": entries}).json()["results"]
        assert all(result["status"] == 201 for result in results), results

    def read(self, key: str | dict[str, str]) -> Any:
        return self.request("POST", "/batch/get", json={"keys": [key]}).json()["results"][0]

    def henge(self, *arguments: str) -> str:
        command = [self.program, "--peer", self.address, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_SECONDS, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


def form(peers: list[HttpPeer]) -> None:
    first = peers[0]
    Cluster(first.program, first.directory.parent).form_from(peers, "--partitions", "32")
