"""Runs real job queues on the serial port of a new cluster, with producers and workers at different peers.

    python3 run.py HENGE_BINARY SCRATCH_DIR MODE [LIBRARY...]

It prints `ok`, or explains the failure on standard error. It needs the packages of .ci/install.

Each library has a directory, a database (QUEUE_DATABASE), a worker and a producer. QUEUE_MODE tells them what to do:

* `defaults`: connect to the first of QUEUE_PORTS. The producer uses the library's main features, checks the results, and exits.
* `faults`: use QUEUE_PORTS as sentinels. The producer sends numbered jobs until it is killed. It stays at most 20 ahead of the
  worker, which on a slow machine would never catch up.
* `large`: like `defaults`, with one job and its result of QUEUE_JOB_BYTES each.
* `backlog`: the producer sends QUEUE_BACKLOG jobs and exits. Only then does the worker start.
* `outage`: like `faults`, but both stay with the first of QUEUE_PORTS, whose peer loses its majority for a while.
* `cache`: the producer sends jobs as in `faults`, to the first of QUEUE_PORTS. All libraries share one database, through which the
  driver sends a cache of ten times the memory. It then creates the file `cache-ended`.
* `prefix`: like `cache`, but only keys with the cache's prefix may be evicted. They expire in 30 s, and Celery's jobs are chords.

The last five have their full sizes if HENGE_LONG is set.

The producer appends each job that its library has accepted to the file `acknowledged`, and the worker each job that it runs to
`performed`, so the verdict does not depend on henge.
"""

import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

# The imports below would leave a __pycache__ in the repository.
sys.dont_write_bytecode = True

from cache import CACHES
from cluster import Cluster
from processes import IS_LONG, Failure, Process, holds_in_time, kill_all, until

HERE = Path(__file__).resolve().parent
VENV = HERE.parents[2] / "target/venv-queues/bin"
PYTHON = VENV / "python"

JOB_BYTES = 5_000_000 if IS_LONG else 1_100_000
BACKLOG = 50_000 if IS_LONG else 100
OUTAGE_SECONDS = 15 if IS_LONG else 3

# The commands of the producer and of the worker. Celery and Dramatiq would start a process per core of the host.
LIBRARIES = {
    "celery": ([PYTHON, HERE / "celery_app.py"], [VENV / "celery", "--app", "celery_app", "worker", "--concurrency", "2"]),
    "bullmq": (["node", HERE / "bullmq_app.mjs"], ["node", HERE / "bullmq_app.mjs", "worker"]),
    "laravel": (["php", HERE / "laravel_app.php"], ["php", HERE / "laravel_app.php", "worker"]),
    "sidekiq": (["ruby", HERE / "sidekiq_app.rb"], ["sidekiq", "--require", HERE / "sidekiq_app.rb"]),
    "rq": ([PYTHON, HERE / "rq_app.py"], [VENV / "rq", "worker", "--with-scheduler"]),
    "dramatiq": ([PYTHON, HERE / "dramatiq_app.py"], [VENV / "dramatiq", "dramatiq_app", "--processes", "2"]),
    "huey": ([PYTHON, HERE / "huey_app.py"], [PYTHON, "-m", "huey.bin.huey_consumer", "huey_app.huey"]),
    "channels": ([PYTHON, HERE / "channels_app.py"], [VENV / "django-admin", "runworker", "jobs"]),
}


class Application:
    def __init__(self, name, database, mode, cluster):
        self.name = name
        self.database = database
        self.mode = mode
        self.directory = cluster.directory / name
        self.directory.mkdir()
        for file in ["acknowledged", "performed"]:
            (self.directory / file).touch()

        self.ports = [peer.serial_port for peer in cluster.peers]
        producer_ports = self.ports if mode == "outage" else self.ports[1:] + self.ports[:1]
        is_endless = mode in ["faults", "outage", *CACHES]
        self.producer = self.start("producer", LIBRARIES[name][0], producer_ports, may_finish=not is_endless)
        self.processes = [self.producer]
        if mode not in ["backlog", *CACHES]:
            self.start_worker()

    def start_worker(self) -> None:
        self.worker = self.start("worker", LIBRARIES[self.name][1], self.ports, may_finish=False)
        self.processes.append(self.worker)

    def start(self, role, command, ports, may_finish):
        environment = {
            "QUEUE_MODE": self.mode,
            "QUEUE_DATABASE": str(self.database),
            "QUEUE_PORTS": ",".join(map(str, ports)),
            "QUEUE_JOB_BYTES": str(JOB_BYTES),
            "QUEUE_BACKLOG": str(BACKLOG),
            "RQ_REDIS_URL": f"redis://127.0.0.1:{ports[0]}/{self.database}",
            "DJANGO_SETTINGS_MODULE": "channels_app",
            "PYTHONPATH": str(HERE),
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONUNBUFFERED": "1",
        }
        return Process(f"{self.name}-{role}", command, self.directory, environment, may_finish)

    def jobs(self, file):
        # The last line may be incomplete.
        return (self.directory / file).read_text().split("\n")[:-1]

    def wait_for_acknowledged_jobs(self) -> None:
        until(f"{self.name} to acknowledge jobs", lambda: len(self.jobs("acknowledged")) >= 3, self.processes)

    def wait_for_new_jobs(self, old_jobs):
        def has_new_jobs():
            return len(set(self.jobs("acknowledged")) & set(self.jobs("performed")) - old_jobs) >= 3

        until(f"{self.name} to acknowledge and perform new jobs", has_new_jobs, self.processes)

    def check_nothing_lost(self):
        acknowledged = self.jobs("acknowledged")
        if not acknowledged:
            raise Failure(f"{self.name} acknowledged no job", self.processes)

        def missing():
            return sorted(set(acknowledged) - set(self.jobs("performed")))

        # A busy machine may need several periods for a backlog. Jobs are lost only if none is performed in a whole one.
        before = missing()
        while not holds_in_time(lambda: not missing()):
            left = missing()
            if left == before:
                raise Failure(f"{self.name} lost {len(left)} of {len(acknowledged)} jobs: {left[:50]}", self.processes)
            before = left

    def check_not_repeated(self, jobs):
        counts = Counter(self.jobs("performed"))
        repeated = [job for job in jobs if counts[job] > 1]
        if repeated:
            raise Failure(f"{self.name} performed these jobs more than once: {repeated}", self.processes)

    def check_never_out_of_memory(self) -> None:
        """The libraries only log a refusal, and go on."""
        for process in self.processes:
            if "OOM " in process.log.read_text(errors="replace"):
                raise Failure(f"{process.name} was refused for lack of memory", [process])


class Test:
    def __init__(self, cluster, applications):
        self.cluster = cluster
        self.applications = applications

    def step(self, description):
        """Notes the time and the jobs so far, which attributes a lost or repeated job to its fault."""
        counts = ", ".join(f"{it.name} {len(it.jobs('acknowledged'))}" for it in self.applications)
        with (self.cluster.directory / "steps.log").open("a") as log:
            print(f"{time.strftime('%T')} {description} (acknowledged: {counts})", file=log)

    def acknowledged(self):
        return {application: set(application.jobs("acknowledged")) for application in self.applications}

    def wait_for_progress(self):
        for application, old_jobs in self.acknowledged().items():
            application.wait_for_new_jobs(old_jobs)

    def peers_in_use(self):
        """The libraries choose their peers, so a fault visits all of these in turn to hit every producer and worker."""
        databases = {peer: peer.databases_in_use() for peer in self.cluster.peers}
        for application in self.applications:
            if not any(application.database in numbers for numbers in databases.values()):
                raise Failure(f"no peer lists a connection of {application.name}", application.processes)
        return [peer for peer, numbers in databases.items() if numbers]

    def defaults(self):
        for application in self.applications:
            until(f"the results of {application.name}", application.producer.has_succeeded, application.processes)
            application.check_nothing_lost()
            application.worker.kill()
            application.check_not_repeated(application.jobs("acknowledged"))

    def backlog(self) -> None:
        for application in self.applications:
            until(f"the backlog of {application.name}", application.producer.has_succeeded, application.processes)
            self.step(f"start the worker of {application.name}")
            application.start_worker()
        self.defaults()

    def outage(self) -> None:
        self.wait_for_progress()
        self.step("kill the majority")
        majority = self.cluster.peers[1:]
        for peer in majority:
            peer.kill()
        time.sleep(OUTAGE_SECONDS)

        self.step("start the majority")
        for peer in majority:
            peer.start()
        self.wait_for_progress()
        for application in self.applications:
            application.check_nothing_lost()

    def cache(self) -> None:
        cache = CACHES[self.applications[0].mode]
        for application in self.applications:
            application.wait_for_acknowledged_jobs()
        self.step("write the cache beside waiting jobs")
        cache.write(self.cluster.peers, times_the_memory=4)

        for application in self.applications:
            application.start_worker()
        for _ in range(3):
            self.wait_for_progress()
            self.step("write the cache beside running jobs")
            cache.write(self.cluster.peers, times_the_memory=2)

        self.step("drain")
        self.wait_for_progress()
        for application in self.applications:
            (application.directory / "cache-ended").touch()
            application.check_nothing_lost()
            application.check_not_repeated(application.jobs("acknowledged"))
            application.check_never_out_of_memory()

    def faults(self):
        for peer in self.cluster.peers:
            self.wait_for_progress()
            self.step(f"restart {peer.name}")
            peer.stop()
            peer.start()
            self.cluster.wait_until_ready()
        jobs_of_restarts = self.acknowledged()

        self.wait_for_progress()
        self.step("join")
        self.cluster.join()
        self.wait_for_progress()
        for application in self.applications:
            application.check_nothing_lost()
            application.check_not_repeated(application.jobs("acknowledged"))

        for peer in self.peers_in_use():
            self.step(f"kill {peer.name}")
            peer.kill()
            self.wait_for_progress()
            peer.start()
            self.cluster.wait_until_ready()

        for peer in self.peers_in_use():
            self.step(f"freeze {peer.name}")
            with peer.frozen():
                self.wait_for_progress()
            self.cluster.wait_until_ready()

        self.step("drain")
        self.wait_for_progress()
        for application in self.applications:
            application.check_nothing_lost()
            # A pop that a stopping peer left unconfirmed returns only after 10 s, which the check above did not wait for.
            application.check_not_repeated(jobs_of_restarts[application])


AT_SCALE = ["laravel", "bullmq", "celery"]
MODES = {
    "defaults": (Test.defaults, list(LIBRARIES)),
    "faults": (Test.faults, ["celery", "bullmq", "sidekiq"]),
    "large": (Test.defaults, AT_SCALE),
    "backlog": (Test.backlog, AT_SCALE),
    "outage": (Test.outage, AT_SCALE),
    "cache": (Test.cache, ["celery", "bullmq", "sidekiq"]),
    "prefix": (Test.cache, ["celery", "bullmq", "sidekiq"]),
}


def main(binary, scratch, mode, *chosen):
    scenario, names = MODES[mode]
    cache = CACHES.get(mode)
    Path(scratch).mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=f"{mode}-", dir=scratch)).resolve()
    steps = directory / "steps.log"
    steps.touch()

    try:
        cluster = Cluster(Path(binary).resolve(), directory, cache.flags if cache else [])
        applications = [
            Application(name, cache.database if cache else number, mode, cluster) for number, name in enumerate(chosen or names, 1)
        ]
        scenario(Test(cluster, applications))

        for peer in cluster.peers:
            if "panicked" in peer.server.log.read_text():
                raise Failure(f"{peer.name} has panicked", [peer])
    except Failure as failure:
        sys.exit(f"{failure}\n{steps.read_text()}")
    finally:
        kill_all()
    print("ok")


if __name__ == "__main__":
    if len(sys.argv) < 4 or sys.argv[3] not in MODES:
        sys.exit(__doc__)
    main(*sys.argv[1:])
