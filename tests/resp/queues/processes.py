"""Child processes that cannot outlive the driver, and waiting with a deadline."""

import os
import signal
import subprocess
import time
from pathlib import Path

IS_LONG = "HENGE_LONG" in os.environ
DEADLINE_SECONDS = 1800 if IS_LONG else 120

# Kills the process group when standard input ends, so that even a killed driver leaves no forked worker behind.
GUARD = 'exec 3<&0; (read -r _ <&3; kill -KILL 0) & exec "$@" 3<&- </dev/null'

running = []


class Failure(Exception):
    """A failed check, with the ends of the logs of the processes that it concerns."""

    def __init__(self, message, processes=()):
        super().__init__("\n".join([message, *(process.log_tail() for process in processes)]))


def log_tail(log: Path) -> str:
    lines = log.read_text(errors="replace").splitlines()
    return "\n".join([f"--- the end of {log}", *(line[:300] for line in lines[-15:])])


class Process:
    def __init__(self, name, command, directory, environment=None, may_finish=False):
        self.name = name
        self.may_finish = may_finish
        self.log = directory / f"{name}.log"

        with self.log.open("a") as log:
            self.child = subprocess.Popen(
                ["sh", "-c", GUARD, name, *command],
                cwd=directory,
                env=os.environ | (environment or {}),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        running.append(self)

    def log_tail(self):
        return log_tail(self.log)

    def check(self):
        status = self.child.poll()
        if status is not None and not (status == 0 and self.may_finish):
            raise Failure(f"{self.name} exited with status {status}", [self])

    def has_succeeded(self):
        return self.child.poll() == 0

    def kill(self):
        # The guard keeps the group's id in use, also after the process has exited.
        os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()
        self.child.stdin.close()
        running.remove(self)


def holds_in_time(condition):
    """Fails at once if any process exits unexpectedly."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        for process in running:
            process.check()
        if condition():
            return True
        time.sleep(1 if IS_LONG else 0.1)
    return False


def until(description, condition, processes):
    if not holds_in_time(condition):
        raise Failure(f"waited {DEADLINE_SECONDS} s for {description}", processes)


def kill_all():
    while running:
        running[-1].kill()
