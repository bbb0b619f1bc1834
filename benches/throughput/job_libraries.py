"""Real job queues as a load: the applications of tests/resp/queues, with ten producers that never pause and ten workers."""

import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from generators import Metric, Sample, Turn
from peers import ENVIRONMENT, ROOT, require, wait_until
from programs import output_of

APPLICATIONS = ROOT / "tests/resp/queues"
# No other load uses this database, which is flushed after each run.
DATABASE = 1
WARM_UP_JOBS = 500


@dataclass
class Library:
    name: str
    producer: list[str | Path]
    worker: list[str | Path]


BULLMQ = Library("BullMQ", ["node", APPLICATIONS / "bullmq_app.mjs"], ["node", APPLICATIONS / "bullmq_app.mjs", "worker"])
SIDEKIQ = Library("Sidekiq", ["ruby", APPLICATIONS / "sidekiq_app.rb"], ["sidekiq", "--require", APPLICATIONS / "sidekiq_app.rb"])


@dataclass
class Jobs:
    """The rate of performed jobs, with all clients at the first node."""

    library: Library
    seconds: float

    def run(self, turn: Turn) -> Sample:
        port = turn.deployment.resp_ports[0]
        with TemporaryDirectory(dir=turn.deployment.directory) as directory, ExitStack() as cleanup:
            rate = self.measure(port, Path(directory), cleanup)

        reply = output_of("redis-cli", "-p", port, "-n", DATABASE, "flushdb")
        require(reply == "OK", f"{turn.system.name} refused to delete the jobs: {reply}")
        return {Metric.RATE: rate}

    def measure(self, port: int, directory: Path, cleanup: ExitStack) -> float:
        settings = {"QUEUE_MODE": "defaults", "QUEUE_FLOOD": "1", "QUEUE_DATABASE": str(DATABASE), "QUEUE_PORTS": str(port)}
        log = directory / "log"
        performed = directory / "performed"
        performed.touch()

        processes = []
        for command in (self.library.worker, self.library.producer):
            with log.open("ab") as file:
                process = subprocess.Popen(command, cwd=directory, env=ENVIRONMENT | settings, stdout=file, stderr=file)
            processes.append(cleanup.enter_context(process))
            cleanup.callback(process.kill)

        def count() -> int:
            if any(process.poll() is not None for process in processes):
                raise SystemExit(f"FAILED: {self.library.name} has exited:\n{log.read_text(errors='replace')[-2000:]}")
            return performed.read_bytes().count(b"\n")

        wait_until(f"the first jobs of {self.library.name}", lambda: count() >= WARM_UP_JOBS)
        before = count()
        began = time.monotonic()
        time.sleep(self.seconds)
        return (count() - before) / (time.monotonic() - began)
