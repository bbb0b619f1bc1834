"""Gitea, installed by the commands of examples/gitea.md."""

import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import requests
from peers import ROOT, Cluster, Server, wait_until

TIMEOUT_SECONDS = 120
PAGE = ROOT / "examples/gitea.md"
PORT = 3000
URL = f"http://127.0.0.1:{PORT}"
USER = "ada"
NOBODY = 65534

TEST_SETTINGS = f"""
; On a loaded machine, Gitea's background jobs can hold SQLite's lock for long.
[database]
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = {TIMEOUT_SECONDS * 1000}

; One unanswered webhook must hold up the queue.
[webhook]
ALLOWED_HOST_LIST = loopback
DELIVER_TIMEOUT = 900

[queue.webhook_sender]
MAX_WORKERS = 1
BATCH_LENGTH = 1
"""


class Gitea(Server):
    def __init__(self, directory: Path, proxy_ports: Mapping[str, int]) -> None:
        super().__init__(directory / "gitea.log")
        self.directory = directory
        self.proxy_ports = proxy_ports
        self.environment = {"PATH": f"{directory}:{os.environ['PATH']}", "HOME": str(directory)}

    def configure(self, cluster: Cluster) -> None:
        (self.directory / "henge").symlink_to(cluster.program)
        script = commands_of_step(2) + commands_of_step(3)
        script = script.replace(":7800", f":{self.proxy_ports['serial']}").replace(":7700", f":{self.proxy_ports['s3']}")
        environment = self.environment | {"HENGE_PEER": cluster.addresses()}
        subprocess.run(["sh", "-ec", script], cwd=self.directory, env=environment, timeout=TIMEOUT_SECONDS, check=True)

        with (self.directory / "app.ini").open("a") as file:
            file.write(TEST_SETTINGS)

    def start(self, program: Path) -> None:
        # Gitea does not run as root, and another user may be unable to read the checkout.
        shutil.copy(program, self.directory / "gitea")
        command = ["sh", "-ec", commands_of_step(4)]
        if os.getuid() == 0:
            for path in [self.directory, self.directory / "app.ini"]:
                os.chown(path, NOBODY, NOBODY)
            command = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", *command]

        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=self.directory, env=self.environment, stdout=log, stderr=log, start_new_session=True
            )
        wait_until("Gitea to listen", lambda: self.has_exited() or is_listening())
        assert not self.has_exited(), self.last_log_line()

    def kill(self) -> None:
        """Ends the shell together with Gitea, its child."""
        if self.process:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    @property
    def redis_password(self) -> str:
        return (self.directory / "redis.token").read_text().strip()

    @property
    def user_password(self) -> str:
        return re.findall(r"generated random password is '(.+)'", self.log.read_text())[0]

    def api(self, method: str, path: str, **options: Any) -> Any:
        credentials = (USER, self.user_password)
        response = requests.request(method, f"{URL}/api/v1{path}", auth=credentials, timeout=TIMEOUT_SECONDS, **options)
        assert response.ok, f"{method} {path}: {response.status_code} {response.text}"
        return response.json()


class Browser:
    """Signs in, and from then on has only its session cookie as a credential."""

    def __init__(self, gitea: Gitea) -> None:
        form = {"user_name": USER, "password": gitea.user_password}
        response = requests.post(f"{URL}/user/login", data=form, allow_redirects=False, timeout=TIMEOUT_SECONDS)
        assert response.is_redirect, response.text
        self.session_id = response.cookies["i_like_gitea"]

    def get(self, path: str) -> requests.Response:
        response = requests.get(URL + path, cookies={"i_like_gitea": self.session_id}, timeout=TIMEOUT_SECONDS)
        response.raise_for_status()
        return response

    def is_signed_in(self) -> bool:
        return self.get("/user/settings").url == f"{URL}/user/settings"


def commands_of_step(number: int) -> str:
    return re.findall(rf"^## {number}\. .*?^```sh\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)[0]


def is_listening() -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", PORT)) == 0
