"""Runs the image's commands as plain processes, each container in namespaces of its own.

There is no image: programs come from PATH, and the directories in MOUNTS are replaced by private ones wherever a command or a
variable names them. Addresses, ports and host names are used as they are written.
"""

import itertools
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

DEPLOY = Path(__file__).parents[3] / "docs/deploy"
MOUNTS = re.compile(r"^/(?=data\b|etc/henge|run/secrets)")
# Only ends a hang. One command may wait for a whole repair or ring change, on a machine that runs other tests too.
TIMEOUT_S = 180


def run(*command: str | Path, **options) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False, **options)


def output(*command: str | Path, **options) -> str:
    return succeeded(run(*command, **options))


def succeeded(result: subprocess.CompletedProcess[str]) -> str:
    assert result.returncode == 0, result
    return result.stdout.strip()


def until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        time.sleep(0.1)


def documented(file: str, part: str) -> str:
    """The first command in a file's comments that contains `part`. A backslash continues it on the next line."""
    lines = (DEPLOY / file).read_text().replace("\\\n#", "").splitlines()
    return next(line[4:] for line in lines if line.startswith("#   ") and part in line)


def make_bucket(file: str, container: "Container") -> None:
    """Creates S3 credentials and the bucket `files`, as a file's comments describe."""
    create = documented(file, "--s3").partition(" henge token ")[2].rstrip(")")
    credentials = succeeded(container.execute("henge", "token", *create.split()))

    directory = container.root.parent
    variables = dict(line.split("=") for line in credentials.splitlines())
    variables |= {"PATH": os.environ["PATH"], "HOME": str(directory), "AWS_EC2_METADATA_DISABLED": "true"}
    assert output(*documented(file, "s3 mb").split(), env=variables, cwd=directory) == "make_bucket: files"


def instruction(name: str) -> str:
    """The arguments of an instruction that the Containerfile has once."""
    (arguments,) = re.findall(rf"^{name} (.*)", (DEPLOY / "Containerfile").read_text(), re.MULTILINE)
    return arguments


class Engine:
    """A bridge with a name service. The test itself is the host."""

    def __init__(self, directory: Path, subnet: int) -> None:
        self.directory, self.subnet, self.bridge = directory, subnet, f"bridge{subnet}"
        self.containers: list[Container] = []
        self.numbers = itertools.count(2)
        self.hosts = directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        output("mount", "--bind", self.hosts, "/etc/hosts")
        output("ip", "link", "add", "name", self.bridge, "up", "type", "bridge")
        output("ip", "address", "add", f"10.0.{subnet}.1/24", "dev", self.bridge)

    def create(self, hostname: str, environment: dict[str, str], names: Sequence[str] = ()) -> "Container":
        root = self.directory / hostname
        container = Container(root, self.connect(root / "network", names), environment)
        self.containers.append(container)
        return container

    def connect(self, network: Path, names: Sequence[str]) -> str:
        """Creates a network namespace at that path, connects it to the bridge, and returns its IP address."""
        number = next(self.numbers)
        ip = f"10.0.{self.subnet}.{number}"
        link = f"veth{self.subnet}-{number}"

        network.parent.mkdir(parents=True)
        network.touch()
        output("unshare", f"--net={network}", "true")
        peer = ["peer", "name", "eth0", "netns", network]
        output("ip", "link", "add", "name", link, "master", self.bridge, "up", "type", "veth", *peer)
        script = f"link set lo up\nlink set eth0 up\naddress add {ip}/24 dev eth0\n"
        output("nsenter", f"--net={network}", "ip", "-batch", "-", input=script)

        with self.hosts.open("a") as hosts:
            hosts.writelines(f"{ip} {name}\n" for name in names)
        return ip


class Container:
    def __init__(self, root: Path, ip: str, environment: dict[str, str]) -> None:
        self.root, self.hostname, self.ip, self.network = root, root.name, ip, root / "network"
        self.path(instruction("VOLUME")).mkdir(parents=True)
        variables = dict(pair.split("=", 1) for pair in shlex.split(instruction("ENV"))) | environment
        self.environment = {name: self.relocate(value) for name, value in variables.items()} | {"PATH": os.environ["PATH"]}
        self.health_check = json.loads(instruction("HEALTHCHECK").partition(" CMD ")[2])
        self.process: subprocess.Popen[bytes] | None = None

    def relocate(self, word: str) -> str:
        return MOUNTS.sub(f"{self.root}/", word)

    def path(self, inside: str) -> Path:
        assert MOUNTS.match(inside), f"add {inside} to MOUNTS"
        return Path(self.relocate(inside))

    def write(self, inside: str, text: str) -> None:
        self.path(inside).parent.mkdir(parents=True, exist_ok=True)
        self.path(inside).write_text(text)

    def start(self, arguments: Sequence[str] = (), init: Sequence[str] = ()) -> None:
        """Runs the entry point as process 1, or below `init`."""
        self.spawn([*init, *json.loads(instruction("ENTRYPOINT")), *(arguments or json.loads(instruction("CMD")))])
        until(f"{self.hostname} to start", lambda: self.process.poll() is not None or re.search(r'[" ]ready[" ]', self.log()))
        assert self.process.poll() is None, self.log()

    def start_proxy(self, command: Sequence[str]) -> None:
        """Runs HAProxy as its image does, and beside it the name server at PEER_DNS."""
        program, *arguments = command
        name_server = [sys.executable, str(Path(__file__).with_name("name_server.py")), self.environment["PEER_DNS"].split(":")[0]]
        self.spawn(["sh", "-c", f'{shlex.join(name_server)} & exec "$@" >&2', "sh", program, "-W", "-db", *arguments])
        until(f"{self.hostname} to start", lambda: self.process.poll() is not None or "Loading success" in self.log())
        assert self.process.poll() is None, self.log()

    def spawn(self, command: Sequence[str]) -> None:
        namespaces = ["nsenter", f"--net={self.network}", "unshare", "--uts", "--pid", "--fork", "--mount-proc"]
        named = ["sh", "-c", 'hostname "$0" && exec "$@"', self.hostname]
        with (self.root / "log").open("w") as log:
            self.process = subprocess.Popen(
                [*namespaces, *named, *map(self.relocate, command)], env=self.environment, stderr=log, start_new_session=True
            )

    def run_once(self, arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
        """Runs the entry point until it exits."""
        command = [*json.loads(instruction("ENTRYPOINT")), *arguments]
        return run("nsenter", f"--net={self.network}", *map(self.relocate, command), env=self.environment)

    def lose_volume(self) -> None:
        self.kill()
        # The peer can outlive `unshare`, and keeps its files and ports until it ends. As process 1, the test inherits it.
        with suppress(ChildProcessError):
            os.waitpid(-self.process.pid, 0)

        volume = self.path(instruction("VOLUME"))
        shutil.rmtree(volume)
        volume.mkdir()

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        namespaces = f"/proc/{self.process.pid}/ns"
        enter = ["nsenter", f"--net={self.network}", f"--mount={namespaces}/mnt", f"--pid={namespaces}/pid_for_children"]
        return run(*enter, *map(self.relocate, command), env=self.environment)

    def check_health(self) -> int:
        """The exit code of the image's health check."""
        return self.execute(*self.health_check).returncode

    def signal(self, number: int) -> None:
        os.killpg(self.process.pid, number)

    def stop(self) -> None:
        self.signal(signal.Signals[instruction("STOPSIGNAL")])
        assert self.process.wait(TIMEOUT_S) == 0

    def kill(self) -> None:
        if self.process and self.process.poll() is None:
            self.signal(signal.SIGKILL)
            self.process.wait()

    def log(self) -> str:
        return (self.root / "log").read_text() if self.process else ""

    def has_client(self, port: int) -> bool:
        return bool(output("nsenter", f"--net={self.network}", "ss", "-Htn", "state", "established", f"sport = :{port}"))

    def has_links(self, count: int) -> bool:
        """Whether `count` members are linked to each other, and no ring change is running."""
        peers = [json.loads(line) for line in self.execute("henge", "status", "--json").stdout.splitlines()]
        links = sum(link["up"] for peer in peers for link in peer.get("links", []))
        return len(peers) == count and links == count * (count - 1) and not any(peer["ring_change"] for peer in peers)
