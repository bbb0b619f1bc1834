"""Empty machines for the commands of the operating pages.

Each host has its own network, host name, processes and system directories. The programs in host_programs/ stand in for those that
would need a whole operating system.
"""

import os
import signal
import subprocess
from pathlib import Path

from engine import Engine, run, until

HOST_PROGRAMS = Path(__file__).parent / "host_programs"
# A host sees the machine's files in these directories, except for the listed ones.
SHADOWED = {
    "/etc": ["henge", "haproxy", "systemd", "prometheus", "passwd", "group"],
    "/usr/local/bin": ["henge"],
}

# Each command starts with the variables and the directory that the previous one has left.
SHELL = """
exec 2>&1
set -o pipefail
source ~/../shell
trap 'status=$?; { export -p; echo "cd $PWD"; } >~/../shell; exit $status' EXIT
"""


class Host:
    def __init__(self, engine: Engine, name: str) -> None:
        self.name = name
        self.root = engine.directory / name
        self.home = self.root / "home"
        engine.connect(self.root / "network", [f"{name}.example.org"])

        self.home.mkdir()
        (self.root / "shell").write_text(f"cd {self.home}\n")
        (self.root / "journal").touch()

        # The program under test must be found only where the page has installed it.
        search_path = [directory for directory in os.get_exec_path() if not Path(directory, "henge").exists()]
        self.environment = {
            "PATH": os.pathsep.join([str(HOST_PROGRAMS), *search_path, "/usr/local/bin"]),
            "HOME": str(self.home),
            "HOSTS": str(engine.directory),
            "AWS_EC2_METADATA_DISABLED": "true",
            "LC_ALL": "C.UTF-8",
        }

        mounts = ["mount -t tmpfs tmpfs /run", f"mount --bind {self.make_directory('/var/lib')} /var/lib"]
        mounts += [self.shadow(directory, hidden) for directory, hidden in SHADOWED.items()]
        self.make_directory("/etc/systemd/system")
        self.make_directory("/etc/haproxy")
        self.make_directory("/etc/prometheus")
        self.path("/etc/passwd").write_text("root:x:0:0::/:/bin/sh\nprometheus:x:0:0::/:/bin/sh\n")
        self.path("/etc/group").write_text("root:x:0:\n")

        # As process 1, the shell collects the services that have ended.
        script = [f"hostname {name}", *mounts, f"touch {self.root}/up", "sleep infinity & wait"]
        namespaces = ["nsenter", f"--net={self.root}/network", "unshare", "--uts", "--pid", "--fork", "--mount-proc"]
        self.init = subprocess.Popen([*namespaces, "bash", "-ec", "\n".join(script)], start_new_session=True)
        until(f"{name} to boot", lambda: (self.root / "up").exists() or self.init.poll() is not None)
        assert self.init.poll() is None

    def path(self, inside: str) -> Path:
        return self.root / "files" / inside.lstrip("/")

    def make_directory(self, inside: str) -> Path:
        self.path(inside).mkdir(parents=True, exist_ok=True)
        return self.path(inside)

    def shadow(self, directory: str, hidden: list[str]) -> str:
        """Fills the host's copy of a directory with links to the machine's files. Returns the command that mounts it."""
        original = Path(f"/run/machine{directory}")
        copy = self.make_directory(directory)
        for file in Path(directory).iterdir():
            if file.name not in hidden:
                (copy / file.name).symlink_to(file.readlink() if file.is_symlink() else original / file.name)
        return f"mkdir -p {original}; mount --rbind {directory} {original}; mount --bind {copy} {directory}"

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        namespaces = f"/proc/{self.init.pid}/ns"
        enter = [f"--{kind}={namespaces}/{file}" for kind, file in [("net", "net"), ("uts", "uts"), ("mount", "mnt")]]
        enter.append(f"--pid={namespaces}/pid_for_children")
        return run("nsenter", *enter, "bash", "-c", SHELL + command, env=self.environment, stdin=subprocess.DEVNULL)

    def power_off(self) -> None:
        os.killpg(self.init.pid, signal.SIGKILL)
        self.init.wait()
        print(f"{self.name}:\n{(self.root / 'journal').read_text()[-20_000:]}")
