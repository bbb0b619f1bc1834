"""Measures BullMQ and Sidekiq through a kill -9 of their server, on henge and on Redis with Sentinel.

    python3 benchmark.py HENGE_BINARY FIRST_PORT

QUEUE_FLOOD gives the applications of run.py ten producers without pauses, and ten workers. It needs redis-server and six ports.
"""

import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

from cluster import Cluster
from processes import Process, kill_all, until
from run import LIBRARIES

STEADY_SECONDS = 10
# Longer than either library or henge takes to recover a job.
RECOVERY_SECONDS = 25


def start_henge(binary, directory, _first_port):
    """Returns the ports of the sentinels, and the server that the first of them names."""
    peers = Cluster(binary, directory).peers
    reply = peers[0].ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").split()
    master = next(peer for peer in peers if str(peer.serial_port) in reply)
    return [peer.serial_port for peer in peers], master


def start_redis(_binary, directory, first_port):
    def start(port, settings, *flags):
        home = directory / str(port)
        home.mkdir()
        (home / "redis.conf").write_text("\n".join([f"port {port}", "bind 127.0.0.1", *settings, ""]))
        return Process(f"redis-{port}", ["redis-server", "redis.conf", *flags], home)

    def wait_for(port, text):
        command = ["redis-cli", "-p", str(port), "INFO"]
        until(text, lambda: text in subprocess.run(command, capture_output=True, text=True, check=False).stdout, [])

    primary = start(first_port, ["appendonly yes", "repl-diskless-sync-delay 0"])
    for port in (first_port + 1, first_port + 2):
        start(port, ["appendonly yes", f"replicaof 127.0.0.1 {first_port}"])
        wait_for(port, "master_link_status:up")

    sentinels = list(range(first_port + 3, first_port + 6))
    settings = [f"monitor mymaster 127.0.0.1 {first_port} 2", "down-after-milliseconds mymaster 1000"]
    for port in sentinels:
        start(port, [f"sentinel {setting}" for setting in settings], "--sentinel")
    for port in sentinels:
        wait_for(port, "slaves=2,sentinels=3")
    return sentinels, primary


def measure(library, directory, ports, server):
    def jobs(file):
        return (directory / file).read_text().split("\n")[:-1] if (directory / file).exists() else []

    environment = {"QUEUE_MODE": "faults", "QUEUE_DATABASE": "0", "QUEUE_PORTS": ",".join(map(str, ports)), "QUEUE_FLOOD": "1"}
    producer = Process("producer", LIBRARIES[library][0], directory, environment)
    worker = Process("worker", LIBRARIES[library][1], directory, environment)
    until("the first jobs", lambda: len(jobs("performed")) > 500, [producer, worker])

    before = len(jobs("performed"))
    time.sleep(STEADY_SECONDS)
    rate = (len(jobs("performed")) - before) / STEADY_SECONDS

    killed_at = time.monotonic()
    server.kill()
    before = len(jobs("acknowledged"))
    until("new jobs", lambda: len(jobs("acknowledged")) > before + 50, [producer])
    outage = time.monotonic() - killed_at
    producer.kill()

    performed = []
    while set(jobs("acknowledged")) - set(performed) and performed != jobs("performed"):
        performed = jobs("performed")
        time.sleep(RECOVERY_SECONDS)

    performed = jobs("performed")
    lost = len(set(jobs("acknowledged")) - set(performed))
    return f"{rate:,.0f} | {outage:.1f} | {lost} | {len(performed) - len(set(performed))}"


def main(binary, first_port):
    print("| | Jobs per second | Seconds until pushes resume | Lost | Run twice |\n|---|---|---|---|---|")
    for library in ("bullmq", "sidekiq"):
        for name, start in (("henge", start_henge), ("Redis", start_redis)):
            with tempfile.TemporaryDirectory() as scratch:
                try:
                    ports, server = start(Path(binary).resolve(), Path(scratch), int(first_port))
                    print(f"| {library} on {name} | {measure(library, Path(scratch), ports, server)} |", flush=True)
                finally:
                    kill_all()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
